"""Citus needs the extension and its migration. These tests leave out one or the other."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest
from conftest import MIGRATE, Database, run, succeeds

SCHEMA = "client/node/schema.sql"
NEEDS_EXTENSION = "ERROR:  Citus needs the extension"
WARNING = "WARNING:  Citus needs the extension pg_idempotency and its migration"


@pytest.fixture
def sql_only(database: Database, tmp_path: Path) -> Database:
    """Its owner has installed version 1.4 before Citus came."""
    script = tmp_path / "schema.sql"
    script.write_bytes(subprocess.check_output(["tests/support/release.sh", "portable", "1.4"]))
    succeeds(database.run_script(str(script), user=database.name))
    database.add_citus()
    return database


def test_a_new_sql_only_installation_is_refused(database: Database) -> None:
    database.add_citus()
    for user in "postgres", database.name:
        assert NEEDS_EXTENSION in database.migrate("portable", user=user).stdout
        assert NEEDS_EXTENSION in database.run_script(SCHEMA, user=user).stdout
    assert database.sql("SELECT to_regclass('idempotency_keys')") is None


def test_a_role_that_may_not_create_the_extension_is_not_sent_to_sql_only(
    database: Database,
) -> None:
    database.add_citus()
    said = database.migrate("up", user=database.name).stdout
    assert "HINT:  Citus needs the extension" in said
    assert "portable" not in said


def test_a_package_takes_the_extension_or_nothing(database: Database) -> None:
    database.add_citus()
    template = succeeds(run(MIGRATE, "template", "--schema", "idempotency"))
    script = f"BEGIN; {template} COMMIT;"
    psql = "psql", "--no-psqlrc", "--quiet"
    assert NEEDS_EXTENSION in run(*psql, database.conninfo(database.name), stdin=script).stdout
    assert "migrations/migrate up" in run(*psql, database.conninfo(), stdin=script).stdout
    succeeds(database.migrate("up"))
    assert WARNING in succeeds(run(*psql, database.conninfo(), stdin=script))


def test_the_extension_cannot_be_switched_to_sql_only(undistributed: Database) -> None:
    assert NEEDS_EXTENSION in undistributed.migrate("portable").stdout


def test_an_older_sql_only_installation_is_updated_with_a_warning(sql_only: Database) -> None:
    sql_only.distribute_orders()
    said = succeeds(sql_only.run_script(SCHEMA, user=sql_only.name))
    assert WARNING in said
    assert "migrate extension" in said
    assert sql_only.sql("SELECT idempotency_version()") != "1.4"


def test_sql_only_keys_cannot_be_distributed(sql_only: Database) -> None:
    assert NEEDS_EXTENSION in sql_only.migrate("up", "migrations/citus").stdout


def test_the_doctor_leads_from_sql_only_to_distributed_keys(sql_only: Database) -> None:
    succeeds(sql_only.migrate("up", user=sql_only.name))
    assert re.search("warning +citus +Citus needs the extension", sql_only.doctor().stdout)
    sql_only.distribute_orders()
    report = sql_only.doctor()
    assert re.search("critical +citus +Citus needs the extension", report.stdout)
    sql_only.follow_advice(report)
    succeeds(sql_only.doctor())


def test_installers_warn_until_the_keys_are_distributed(undistributed: Database) -> None:
    def said_by_installers() -> list[str]:
        install = "SELECT idempotency_install()"
        return [
            succeeds(undistributed.migrate("up")),
            succeeds(undistributed.run_script(SCHEMA)),
            succeeds(run("psql", "--no-psqlrc", undistributed.conninfo(), stdin=install)),
        ]

    assert all(WARNING in said and "migrations/citus" in said for said in said_by_installers())
    assert "WARNING" not in succeeds(undistributed.migrate("up", "migrations/citus"))
    assert not any("WARNING" in said for said in said_by_installers())


@pytest.mark.parametrize("is_partitioned", [False, True])
def test_the_doctor_finds_keys_that_are_not_distributed(
    undistributed: Database, is_partitioned: bool
) -> None:
    if is_partitioned:
        succeeds(undistributed.migrate("up", "migrations/partitioned"))
    assert re.search("warning +citus +Citus needs its migration", undistributed.doctor().stdout)
    undistributed.distribute_orders()
    report = undistributed.doctor()
    assert re.search("critical +citus +Citus needs its migration", report.stdout)
    undistributed.follow_advice(report)
    succeeds(undistributed.doctor())
