"""With own commits, we prepare our calls where that is safe, and save round trips of the mark."""

# flake8: noqa: F811
import contextlib
from collections.abc import Callable
from typing import Any

import django.db
import pytest
import sqlalchemy
from database import effects, insert, new_key, sql
from own_commits import service  # noqa: F401
from test_own_commits_accidents import pgbouncer  # noqa: F401

type Log = Callable[[], str]

REQUESTS = 5  # we prepare in the third one
PREPARE = "PREPARE idempotency_"
READ = "SELECT count(*) FROM effects"
with_psycopg = pytest.mark.parametrize("kind", ["django", "flask"])


@pytest.fixture(autouse=True)
def new_connections(own_database: None) -> None:
    django.db.connections.close_all()


def write_orders(service: Any, requests: int = REQUESTS) -> None:
    """Each request has to write once, and to be replayed."""
    for _ in range(requests):
        key = new_key()
        assert (service.post(key).status, service.post(key).is_replay) == (201, True)
    assert effects() == ["order"] * requests


def write_order(context: Any) -> None:
    context.write("order")


@with_psycopg
def test_kept_connection_prepares_open_and_close_once(server_log: Log, service: Any) -> None:
    service.handle(write_order)
    write_orders(service)
    assert server_log().count(f"statement: {PREPARE}") == 2


@pytest.mark.parametrize("kind", ["django"])
def test_connection_for_one_request_prepares_nothing(server_log: Log, service: Any) -> None:
    service.handle(write_order)
    for _ in range(REQUESTS):
        assert service.post().status == 201
        django.db.connections.close_all()
    assert "idempotency_close" in server_log() and "pg_backend_pid" not in server_log()


@with_psycopg
def test_nothing_is_prepared_behind_pgbouncer(
    server_log: Log, pgbouncer: None, service: Any
) -> None:
    service.handle(write_order)
    write_orders(service)
    assert "idempotency_close" in server_log() and PREPARE not in server_log()


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("command", ["DEALLOCATE ALL", "DISCARD ALL"])
def test_view_can_drop_our_statements(server_log: Log, service: Any, command: str) -> None:
    @service.handle
    def handler(context: Any) -> None:
        if service.runs == REQUESTS - 1:
            context.execute(command)
        context.execute(READ)
        context.write("order")

    write_orders(service)
    for statement in READ, insert("order"):
        assert server_log().count(statement) == REQUESTS
    assert server_log().count("does not exist") == 1


@pytest.mark.parametrize("kind", ["flask"])
def test_pool_that_resets_each_connection_causes_few_errors(server_log: Log, service: Any) -> None:
    @sqlalchemy.event.listens_for(service.engine, "checkin")
    def reset(native: Any, _: object) -> None:
        with native.cursor() as cursor:
            cursor.execute("DEALLOCATE ALL")
        native.commit()

    service.handle(write_order)
    write_orders(service, requests=20)
    assert server_log().count("does not exist") == 2


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("has_citus", [False, True])
def test_begin_joins_the_first_write_except_with_citus(
    server_log: Log, service: Any, monkeypatch: pytest.MonkeyPatch, has_citus: bool
) -> None:
    find_citus = f"SELECT 1 WHERE {has_citus}"
    monkeypatch.setattr("pg_idempotency._django.own_commits.FIND_CITUS", find_citus)
    service.handle(write_order)
    write_orders(service, requests=1)
    assert ("statement: BEGIN\n" in server_log()) == has_citus


@pytest.mark.parametrize("kind", ["fastapi-async"])
def test_asyncpg_does_not_prepare_the_mark(server_log: Log, service: Any) -> None:
    """Its text has the key, so it would push the handler's statements out of the cache."""
    service.handle(write_order)
    write_orders(service, requests=1)
    (line,) = (line for line in server_log().splitlines() if "idempotency_mark(" in line)
    assert "statement: SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT" in line


@pytest.mark.parametrize("kind", ["flask", "fastapi-async"])
def test_deferred_constraint_raises_the_error_of_sqlalchemy(service: Any) -> None:
    sql("CREATE TABLE IF NOT EXISTS seats (number integer UNIQUE INITIALLY DEFERRED)")

    @service.handle
    def handler(context: Any) -> None:
        with contextlib.suppress(sqlalchemy.exc.IntegrityError):
            context.execute("INSERT INTO seats VALUES (1), (1)")
        context.write("order")

    write_orders(service, requests=1)
    assert sql("SELECT * FROM seats") == []
