"""The doctor on a database in production: a large table, a slow check, and a standby."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from harness import Cluster, running_cluster, wait_until
from stock_server import BUILD, ROOT

Session = psycopg.Connection[tuple[Any, ...]]
TOKEN = """'{"access_token": "abc"}'"""
PADDED = "jsonb_build_object('note', repeat('tea ', 400))"


@pytest.fixture(scope="module")
def primary() -> Iterator[Cluster]:
    with running_cluster("autovacuum_naptime=1d") as cluster:
        yield cluster


@pytest.fixture
def session(primary: Cluster, request: pytest.FixtureRequest) -> Iterator[Session]:
    with psycopg.connect(primary.conninfo, autocommit=True) as connection:
        connection.execute("DROP SCHEMA IF EXISTS idempotency CASCADE")
        how = getattr(request, "param", "extension")
        command = [f"{ROOT}/migrations/migrate", how, primary.conninfo, "--schema=idempotency"]
        subprocess.run(command, check=True)
        connection.execute("SET search_path = idempotency")
        connection.execute("INSERT INTO principals VALUES (gen_random_uuid())")
        yield connection


def value(session: Session, query: str) -> Any:
    return session.execute(query).fetchall()[0][0]


def store(session: Session, count: int, action: str, body: str, ttl: str = "1 day") -> None:
    session.execute(
        f"""INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state,
          response_status, response_body, expires_at)
        SELECT id, gen_random_uuid(), '{action}', '', 'completed', 200, {body},
          clock_timestamp() + '{ttl}'
        FROM principals, generate_series(1, {count})"""
    )


def findings(primary: Cluster, *skipped: str) -> dict[str, dict[str, Any]]:
    command = [f"{BUILD}/idempotency-doctor", "--json", "--conninfo", primary.conninfo]
    command += [f"--skip={check}" for check in skipped]
    report = subprocess.run(command, stdout=subprocess.PIPE).stdout
    return {one["check"]: one for one in json.loads(report)["findings"]}


@pytest.mark.parametrize("session", ["extension", "portable"], indirect=True)
def test_search_for_secrets_samples_a_large_table(primary: Cluster, session: Session) -> None:
    assert "random pages" not in findings(primary)["secrets"]["found"]
    store(session, 100_000, "order", PADDED)  # 200 MB
    session.execute("ANALYZE idempotency_keys")
    assert "random pages" in findings(primary)["secrets"]["found"]

    # One late key is found through the index, and a route with a short ttl in the sampled pages.
    store(session, 1, "rare", TOKEN)
    store(session, 10_000, "brief", TOKEN, "1 hour")
    reads = "SELECT seq_tup_read FROM pg_stat_xact_user_tables WHERE relname = 'idempotency_keys'"
    with session.transaction():
        earlier = value(session, reads)
        found = session.execute("SELECT action, responses FROM idempotency_stored_secrets()")
        assert found.fetchall()[:-1] == [("brief", 10), ("rare", 1)]
        assert value(session, reads) - earlier < 100_000
    assert value(session, "SELECT idempotency_remove_secrets('brief')") == 10_000


def test_check_that_runs_out_of_time_names_the_option(primary: Cluster, session: Session) -> None:
    session.execute(
        """CREATE OR REPLACE FUNCTION idempotency_search_secrets(keys regclass, sample integer)
        RETURNS TABLE (action text, reason text, responses bigint)
        LANGUAGE sql AS 'SELECT NULL, NULL, 0::bigint FROM pg_sleep(3600)'"""
    )
    found = findings(primary)
    assert found["secrets"]["status"] == "unknown"
    assert "--skip secrets" in found["secrets"]["remedy"][-1]
    assert found["multixacts"]["status"] == "ok"  # the last check
    assert "secrets" not in findings(primary, "secrets")


def test_standby_is_named_and_warned_of_only_when_it_blocks(
    primary: Cluster, session: Session
) -> None:
    def pass_transactions() -> None:
        session.execute(
            "DO $$ BEGIN FOR i IN 1..101000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$"
        )

    def vacuum_finding() -> str:
        found = findings(primary)["vacuum"]
        return f"{found['status']}: {found['found']}"

    behind = "SELECT coalesce(max(age(backend_xmin)), -1) FROM pg_stat_replication"
    store(session, 30_000, "order", "'{}'")
    standby = Cluster()
    feedback = ["-c", "hot_standby_feedback=on", "-c", "wal_receiver_status_interval=1"]
    conninfo = standby.run("standby", primary.folder, *feedback)
    try:
        with psycopg.connect(conninfo) as report:
            report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
            wait_until(lambda: value(session, behind) >= 0, "the standby reports its snapshot")
            session.execute("DELETE FROM idempotency_keys")
            session.execute("VACUUM idempotency_keys")
            young = vacuum_finding()
            assert young.startswith("ok:") and "which a standby keeps" in young
            pass_transactions()
            assert vacuum_finding().startswith("warning: a standby")
        wait_until(lambda: value(session, behind) < 1000, "the standby has caught up")
        assert vacuum_finding().startswith("ok:")  # although the dead rows are still there
    finally:
        standby.run("stop")
