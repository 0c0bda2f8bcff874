"""A role that may create objects in our schema cannot capture a call between our routines.

PostgreSQL prefers an overload to our routine unless the arguments have exactly the declared types.
Only the server knows those types, above all in a call from a string or from C++. So log_calls.cpp
watches the parser during migrate and the SQL tests, and the catalog says what it must have seen.
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import psycopg
import pytest
from database_test import ROOT, run
from harness import running_cluster

# Files of tests/regress/sql. Add one if a new call is not reached.
WORKLOAD = """request responses protocol users steps drafts own_commits end_decision
    old_attempt mark_first redirects placeholder_keys lost_mark lookup resolve settle bookkeeping
    deleted_principal erase cookies deferred late_retries effects find settings fingerprint
    arguments privileges messages sealed unfinished final_statuses refusal_after_steps
    response_limit""".split()
# What only slow files of that folder reach.
MORE_WORK = b"""
    SELECT idempotency_fingerprint('POST', '/', '[1.5e30, {"a": [1790000000000000001]}]');
    SELECT idempotency_fingerprint('POST', '/', repeat('[', 20) || '1.0' || repeat(']', 20));
    SELECT open(9001), close('{"status": 201, "headers": {"ETag": "a"}}', '[1e100]');
    SELECT start(9002), finish(9002), start(9002), refuse(9003, 400);
    SELECT open(9004, '{"action": "POST /w9"}'), close('{"status": 201}', '{}');
    SELECT open(9005), close(
      '{"status": 201, "headers": {"Content-Type": "application/json", "Vary": "Accept"}}',
      convert_to('[' || repeat('1, ', 100) || '1]', 'UTF8'));
    SELECT idempotency_remove_secrets(text 'POST /%');
    CALL idempotency_cleanup();"""
# The steps of an update from version 1.
UPDATE = b"""
    CREATE ROLE idempotency_app;
    GRANT SELECT ON idempotency_keys TO idempotency_app;
    ALTER TABLE idempotency_settings DROP CONSTRAINT made_by_pg_idempotency;
    SELECT idempotency_install();"""
# A call in a routine's source, up to the first character that format() or quoting may change.
CALL = r"\.(idempotency_\w+\([^\n()%']*)"
# These routines only mention the others: in a signature, a hint or a statement that they return.
MENTIONS = {
    "idempotency_install_routines: idempotency_objects(",
    "idempotency_install_cases: idempotency_install_cases(regnamespace",
    "idempotency_install_heirs: idempotency_grant(",
    "idempotency_schedule_cleanup: idempotency_grant(",
    "idempotency_read_setting: idempotency_configure(",
    "idempotency_schedule_cleanup: idempotency_cleanup(NULL::integer",
    "idempotency_check_statement: idempotency_check_deferred(boolean",
    "idempotency_check_statement: idempotency_check_by_name(boolean",
    "idempotency_check_statement: idempotency_check_deferred(",
}
# Both installations have these calls, but only the extension reaches them.
EXTENSION_ONLY = {
    "idempotency_add_message_principal: idempotency_find_request($1, $2",
    "idempotency_install_access: idempotency_install_partition_access($1",
    "idempotency_install_cases: idempotency_run_as_owner($1, $2",
    "idempotency_install_settings: idempotency_install_is_valid(name, value",
    "idempotency_install_settings: idempotency_run_as_owner($1, $2",
}


class Observed(NamedTuple):
    conninfo: str
    log: str


def build_module(folder: str) -> str:
    return run("tests/support/module.sh", "tests/operations/log_calls.cpp", folder).decode().strip()


def run_workload(conninfo: str, installation: str) -> None:
    run("migrations/migrate", installation, conninfo, "--schema", "ours")
    psql = ["psql", "-Xq", f"{conninfo} options=-csearch_path=public,ours"]
    run(*psql, "--file", "tests/regress/helpers.sql")
    for name in WORKLOAD:
        run(*psql, "--file", ROOT / f"tests/regress/sql/{name}.sql")
    run(*psql, stdin=MORE_WORK + UPDATE)
    if installation == "extension":
        run("migrations/migrate", "up", conninfo, "migrations/partitioned")
        run(
            *psql,
            "-c",
            "SET idempotency.partition_interval = '7d'",
            "-c",
            "CALL idempotency_cleanup()",
        )


@pytest.fixture(scope="module", params=["extension", "portable"])
def observed(request: pytest.FixtureRequest) -> Iterator[Observed]:
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        with running_cluster(f"shared_preload_libraries={build_module(folder)}") as cluster:
            run_workload(cluster.conninfo, request.param)
            log = Path(cluster.folder, "log").read_text(errors="replace")
            yield Observed(cluster.conninfo, log)


def test_each_call_has_the_exact_argument_types(observed: Observed) -> None:
    inexact = sorted(set(re.findall(r"LOG:  (inexact argument .*)", observed.log)))
    assert not inexact, "\n".join(inexact)


def test_each_call_in_the_catalog_was_checked(observed: Observed) -> None:
    with psycopg.connect(observed.conninfo) as session:
        routines = session.execute(
            "SELECT proname, prosrc FROM pg_proc WHERE pronamespace = 'ours'::regnamespace"
        ).fetchall()
        extension = session.execute("SELECT FROM pg_extension WHERE extname = 'pg_idempotency'")
        unreached = MENTIONS if extension.rowcount else MENTIONS | EXTENSION_ONLY
    seen = set(re.findall(f"LOG:  call: ours{CALL}", observed.log))
    missed = [
        f"{caller}: {call}"
        for caller, source in routines
        for call in re.findall(CALL, source)
        if not any(logged.startswith(call) for logged in seen)
    ]
    assert seen
    assert set(missed) <= unreached, "\n".join(set(missed) - unreached)
