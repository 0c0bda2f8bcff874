"""Tests deferred constraints in databases that have none at first. run.sh sets the environment."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from bed import block, running_service
from script import Action, script, sql
from trial import Target, Trial, expect_fresh, new_key

# The role clerk cannot use the schema of our functions.
PREPARE = """
    DROP TRIGGER run_statement ON conformance.at_commit;
    DROP TRIGGER conformance_delete_principal ON principals;
    GRANT INSERT ON principals TO service;
    REVOKE USAGE ON SCHEMA public FROM PUBLIC;
    GRANT USAGE ON SCHEMA public TO service;
    CREATE SCHEMA shop;
    GRANT ALL ON SCHEMA shop TO PUBLIC;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC"""
TABLES = """
    CREATE TABLE shop.parents (n integer PRIMARY KEY);
    CREATE TABLE shop.lines (
      n integer CONSTRAINT fk_parent REFERENCES shop.parents DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE shop.seats (n integer CONSTRAINT one_each UNIQUE DEFERRABLE)"""
ORPHAN = block("note", block("commit", sql("INSERT INTO shop.lines VALUES (9)")))
DUPLICATE = block(
    "note", block("commit", sql("INSERT INTO shop.seats VALUES (1), (1); DELETE FROM shop.seats"))
)


def install(name: str, installation: str) -> None:
    subprocess.run(["createdb", name], check=True)
    subprocess.run(["migrations/migrate", installation, f"dbname={name}"], check=True)
    subprocess.run(["psql", "-Xqc", "SELECT idempotency_grant('service')", name], check=True)


@contextlib.contextmanager
def service_on(name: str, log: Path) -> Iterator[Target]:
    subprocess.run(["psql", "-Xqf", "tests/conformance/protocol/setup.sql", name], check=True)
    with psycopg.connect(dbname=name) as database:
        database.execute(PREPARE)
    with running_service("user=service", log, name) as service:
        yield service


@pytest.fixture(scope="module", params=["up", "portable"])
def installed(request: pytest.FixtureRequest, log: Path) -> Iterator[Target]:
    name = f"deferred_{request.param}"
    install(name, request.param)
    with service_on(name, log) as service:
        yield service


@pytest.fixture
def shop(installed: Target) -> Iterator[Trial]:
    """The service has seen the database without a deferrable constraint."""
    trial = Trial(installed)
    expect_fresh(trial.post(key=new_key()))
    yield trial
    installed.database.execute(
        "DROP TABLE IF EXISTS shop.parents, shop.lines, shop.seats, shop.notes"
    )
    trial.close()


def change(t: Trial, statements: str) -> None:
    t.rival.execute(statements)
    t.rival.commit()


def errors_of(t: Trial, *actions: Action) -> list[str]:
    """Returns the kinds of the violations that a successful handler has caught."""
    response = t.post(script(*actions), key=new_key())
    expect_fresh(response)
    kinds = ("foreign_key", "unique")
    return [next((kind for kind in kinds if kind in name), name) for name in response.json()]


def line_before_parent(number: int) -> Action:
    tables = ("lines", "parents")
    inserts = [sql(f"INSERT INTO shop.{table} VALUES ({number})") for table in tables]
    return block("note", block("commit", *inserts))


def test_constraint_that_was_just_created_is_checked(shop: Trial) -> None:
    change(shop, TABLES)
    assert errors_of(shop, ORPHAN) == ["foreign_key"]


def test_constraint_that_the_handler_creates_is_checked(shop: Trial) -> None:
    assert errors_of(shop, sql(TABLES), ORPHAN) == ["foreign_key"]


def test_role_without_our_schema_is_checked(shop: Trial) -> None:
    change(shop, TABLES)
    as_clerk = block("nontransaction", sql("SET LOCAL ROLE clerk"))
    assert errors_of(shop, as_clerk, ORPHAN, line_before_parent(1)) == ["foreign_key"]


def test_constraint_with_a_namesake_is_deferred_again(shop: Trial) -> None:
    change(shop, TABLES)
    change(shop, "CREATE TABLE shop.notes (n integer CONSTRAINT fk_parent REFERENCES shop.parents)")
    assert errors_of(shop, line_before_parent(1), line_before_parent(2), ORPHAN) == ["foreign_key"]
    assert shop.value("SELECT array_agg(n ORDER BY n) FROM shop.lines") == [1, 2]


def test_immediate_constraint_stays_immediate(shop: Trial) -> None:
    change(shop, TABLES)
    assert errors_of(shop, sql("INSERT INTO shop.seats VALUES (2)"), DUPLICATE) == ["unique"]
