"""pg_idempotency setup on a server with Debian's defaults: what it refuses, installs and grants.

These tests schedule no job. job_test.py has those that do.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from manual import example
from setup_command import AS_OWNER, SETUP, application, request, state
from stock_server import ROOT, SUPERUSER, Server, Shop

NO_JOB = f"{SETUP} --no-job"


@pytest.fixture
def shop(server: Server, tmp_path: Path) -> Shop:
    reader = Shop(server, tmp_path)
    application(reader, "shop")
    return reader


def refusal(shop: Shop, command: str) -> str:
    """Returns the message of a command that has to fail without a change."""
    before = state(shop)
    said = shop.shell(SUPERUSER, command, status=1)
    assert state(shop) == before
    return said


def install_as_owner(shop: Shop) -> str:
    return shop.shell(SUPERUSER, f"{AS_OWNER} --no-job")


def test_help_names_the_program_as_it_was_called(tmp_path: Path) -> None:
    link = tmp_path / "pg_idempotency"
    link.symlink_to(ROOT / "migrations/migrate")
    assert "usage: pg_idempotency setup" in subprocess.check_output([link, "--help"], text=True)


def test_superuser_gets_the_extension_and_a_second_run_changes_nothing(shop: Shop) -> None:
    said = shop.shell(SUPERUSER, NO_JOB)
    assert said.startswith("installed the extension in the schema idempotency\n")
    assert "0 critical, 0 warning, 0 unknown" in said and "WARNING" not in said
    assert request(shop) == "started"
    shop.shell(SUPERUSER, example("production-dump"))
    before = state(shop)
    assert shop.shell(SUPERUSER, NO_JOB).startswith("kept the extension")
    assert (state(shop), request(shop)) == (before, "replay")


def test_owner_gets_the_database_that_the_statements_give(shop: Shop) -> None:
    assert install_as_owner(shop).startswith("installed the SQL-only installation")
    by_command = state(shop)
    shop.psql("shop_owner", "DROP SCHEMA idempotency CASCADE")
    shop.shell(SUPERUSER, example("setup-sql-only"))
    assert state(shop) == by_command


def test_owner_who_is_the_service_needs_no_administrator(shop: Shop) -> None:
    for _ in range(2):
        shop.shell(SUPERUSER, AS_OWNER.replace("shop_app", "shop_owner") + " --no-job")
    assert request(shop, "shop_owner") == "started"


def test_each_service_gets_access_whatever_its_name(shop: Shop) -> None:
    shop.psql(SUPERUSER, """CREATE ROLE "A, 'b\\" LOGIN; REVOKE ALL ON DATABASE shop FROM PUBLIC""")
    shop.psql("shop_owner", "ALTER DATABASE shop SET standard_conforming_strings = off")
    shop.shell(SUPERUSER, NO_JOB + """ --service="A, 'b\\\\" """)
    service = """SET ROLE "A, 'b\\"; SELECT count(*) FROM idempotency.idempotency_keys
        HAVING has_database_privilege('shop', 'CONNECT')"""
    assert (request(shop), shop.psql(SUPERUSER, service)) == ("started", "1")


def test_first_run_needs_a_service_that_exists(shop: Shop) -> None:
    assert "shop_ap does not exist" in refusal(shop, NO_JOB + " --service shop_ap")
    assert "--service" in refusal(shop, NO_JOB.replace("--service shop_app", ""))


@pytest.mark.parametrize("fault", ["missing", "damaged", "unreadable"])
def test_library_that_does_not_load_is_reported(shop: Shop, fault: str) -> None:
    [library] = Path(shop.server.folder, "root").rglob("pg_idempotency.so")
    kept = library.rename(library.with_suffix(".kept"))
    try:
        if fault == "damaged":
            library.write_text("no library")
        elif fault == "unreadable":
            library.symlink_to(shop.folder / "closed/library")
            (shop.folder / "closed").mkdir(mode=0)
        said = refusal(shop, NO_JOB)
    finally:
        kept.replace(library)
    assert re.search(r"ERROR: .*/pg_idempotency", said) and "cannot load its library" in said


def test_service_that_inherits_nothing_gets_access(shop: Shop) -> None:
    shop.psql(SUPERUSER, "ALTER ROLE shop_app NOINHERIT")
    shop.shell(SUPERUSER, NO_JOB)
    assert request(shop) == "started"


def test_second_database_is_closed_to_the_service_of_the_first(shop: Shop) -> None:
    application(shop, "wiki")
    for command in NO_JOB.replace("shop", "wiki"), NO_JOB:
        assert "0 critical, 0 warning" in shop.shell(SUPERUSER, command)
    reads = "SELECT has_table_privilege('wiki_app', 'idempotency.idempotency_keys', 'SELECT')"
    assert (request(shop), shop.psql(SUPERUSER, reads)) == ("started", "f")


def test_table_that_a_lesser_role_has_planted_is_refused(shop: Shop) -> None:
    shop.psql("shop_owner", "CREATE TABLE idempotency_keys ()")
    assert "belongs to the role shop_owner" in refusal(shop, f"{NO_JOB} --schema public")


def test_sql_only_installation_of_another_role_is_refused(shop: Shop) -> None:
    install_as_owner(shop)
    assert "Connect as shop_owner" in refusal(shop, NO_JOB)


def test_sql_only_installation_of_a_superuser_is_not_switched(shop: Shop) -> None:
    shop.shell(SUPERUSER, "migrations/migrate portable shop --schema idempotency")
    assert shop.shell(SUPERUSER, NO_JOB).startswith("kept the SQL-only installation")


def test_settings_of_the_owner_do_not_reach_the_superuser(shop: Shop) -> None:
    shop.psql("shop_owner", "ALTER DATABASE shop SET role = shop_owner")
    assert shop.shell(SUPERUSER, NO_JOB).startswith("installed the extension")
    shop.psql("shop_owner", (ROOT / "tests/operations/setup/owner_traps.sql").read_text())
    assert "trap" not in shop.shell(SUPERUSER, SETUP, status=3)


@pytest.mark.parametrize("schema, keys_left", [("public", "0"), ("idempotency", "1")])
def test_principals_of_the_application_need_a_choice(
    shop: Shop, schema: str, keys_left: str
) -> None:
    table = """
        CREATE TABLE principals (id uuid PRIMARY KEY, name text);
        GRANT ALL ON principals TO shop_app"""
    shop.psql("shop_owner", table)
    assert f"--schema {schema}" in refusal(shop, NO_JOB)
    shop.shell(SUPERUSER, f"{NO_JOB} --schema {schema}")
    shop.schema = schema
    assert request(shop) == "started"
    shop.shell(SUPERUSER, NO_JOB)
    shop.psql("shop_owner", "DELETE FROM principals")
    assert shop.psql("shop_app", "SELECT count(*) FROM idempotency.idempotency_keys") == keys_left


def test_shared_schema_is_not_opened_to_everybody(shop: Shop) -> None:
    shop.psql(SUPERUSER, "CREATE SCHEMA private; CREATE FUNCTION private.f() RETURNS int RETURN 1")
    shop.shell(SUPERUSER, f"{NO_JOB} --schema private")
    assert shop.psql(SUPERUSER, "SELECT has_schema_privilege('public', 'private', 'USAGE')") == "f"
    shop.shell(SUPERUSER, example("production-dump"))


def test_update_keeps_the_keys_and_what_the_operator_has_revoked(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-extension"))
    earlier = "UPDATE pg_extension SET extversion = '2.0' WHERE extname = 'pg_idempotency'"
    shop.psql(SUPERUSER, earlier)
    assert request(shop) == "started"
    revoke = """
        REVOKE ALL ON SCHEMA idempotency FROM PUBLIC;
        REVOKE ALL ON idempotency.idempotency_keys FROM pg_database_owner"""
    shop.psql(SUPERUSER, revoke)
    said = shop.shell(SUPERUSER, NO_JOB.replace("--service shop_app", ""))
    assert said.startswith("updated the extension") and request(shop) == "replay"
    shop.shell(SUPERUSER, example("production-dump"), status=1)


@pytest.mark.parametrize("is_sql_only", [False, True])
def test_restore_without_privileges_is_completed(shop: Shop, is_sql_only: bool) -> None:
    command = f"{AS_OWNER} --no-job" if is_sql_only else NO_JOB
    shop.shell(SUPERUSER, command)
    assert request(shop) == "started"
    shop.shell(SUPERUSER, example("production-dump"))
    privileges = """
        SELECT role, oid::regprocedure::text
        FROM pg_proc, unnest('{public, shop_app}'::name[]) AS role
        WHERE proname ~ '^idempotency' AND has_function_privilege(role, oid, 'EXECUTE')
        AND has_schema_privilege(role, pronamespace, 'USAGE') ORDER BY 1, 2"""
    before = shop.psql(SUPERUSER, privileges)
    shop.shell(SUPERUSER, "dropdb shop; pg_restore --create --no-acl --dbname=postgres shop.dump")
    assert "0 critical, 0 warning" in shop.shell(SUPERUSER, command)
    assert (request(shop), shop.psql(SUPERUSER, privileges)) == ("replay", before)
    shop.shell(SUPERUSER, example("production-dump"))


def test_doctor_examines_the_server_that_psql_has_chosen(shop: Shop) -> None:
    """Debian's psql chooses a cluster by itself, unless PGHOST is set."""
    server = f"PGHOST={shop.server.folder} PGPORT={shop.server.port}"
    shop.write("psql", f'#!/bin/sh\n[ -z "$PGHOST" ] && {server} exec {shutil.which("psql")} "$@"')
    (shop.folder / "psql").chmod(0o755)
    command = NO_JOB.replace("sudo -u postgres", "unset PGHOST PGPORT; PATH=$PWD:$PATH")
    assert "doctor: ok" in shop.shell(SUPERUSER, command)


def test_critical_finding_of_the_doctor_fails_the_command(shop: Shop) -> None:
    shop.shell(SUPERUSER, NO_JOB)
    shop.psql(SUPERUSER, "ALTER TABLE idempotency.idempotency_keys SET UNLOGGED")
    assert "is unlogged" in shop.shell(SUPERUSER, NO_JOB, status=3)


@pytest.mark.parametrize("command", [NO_JOB, f"{AS_OWNER} --no-job"])
def test_doctor_needs_no_access_to_pg_extension(shop: Shop, command: str) -> None:
    shop.shell(SUPERUSER, command)
    doctor = "idempotency-doctor --conninfo dbname=shop || true"
    before = shop.shell("shop_owner", doctor)
    shop.psql(SUPERUSER, "REVOKE SELECT ON pg_extension FROM PUBLIC")
    statuses = re.compile(r"(?m)^\w+ +\w+")
    assert statuses.findall(shop.shell("shop_owner", doctor)) == statuses.findall(before)
