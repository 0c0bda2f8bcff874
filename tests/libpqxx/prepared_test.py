"""Tests the prepared statements of the driver. run.sh sets the environment."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from bed import block, running_service
from script import COUNT, KILL_SESSION, action, script, sql, write
from trial import Trial, expect_fresh, expect_replay, new_key

HAS_PREPARED = script(action("query", "SELECT EXISTS (SELECT FROM pg_prepared_statements)"))


def prepares(t: Trial) -> bool:
    """The first request on a connection never does."""
    t.post(script(write()), key=new_key())
    return bool(t.post(HAS_PREPARED, key=new_key()).json() == ["t"])


def prepare_a_new_connection(t: Trial) -> None:
    t.post(script(sql(KILL_SESSION)), key=new_key())
    assert prepares(t)


def test_handler_can_drop_prepared_statements(t: Trial) -> None:
    prepare_a_new_connection(t)
    expect_fresh(t.post(script(COUNT, sql("DEALLOCATE ALL"), write("after"))))
    t.expect_effects("order", "after")
    t.expect_attempts(1)


def test_retry_succeeds_if_a_function_drops_prepared_statements(t: Trial) -> None:
    prepare_a_new_connection(t)
    handler = script(sql("DO $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$"), write("after"))
    expect_fresh(t.post(handler), 503)
    expect_fresh(t.post(handler))
    t.expect_effects("order", "after")


def test_nothing_is_prepared_behind_pgbouncer(log: Path) -> None:
    folder = os.environ["PGHOST"] + "/pgbouncer"
    command = ["tests/support/pgbouncer.sh", "start", folder, "host=" + os.environ["PGHOST"]]
    conninfo = subprocess.check_output(command, text=True).strip()
    try:
        with running_service(conninfo, log) as service:
            assert not prepares(Trial(service))
            assert count_with_own_commits(Trial(service), 3) == [0, 0, 0]
    finally:
        subprocess.run(["tests/support/pgbouncer.sh", "stop", folder], check=True)


# --- Own commits.

OWN_STATEMENTS = script(
    action("query", "SELECT count(*) FROM pg_prepared_statements WHERE statement ~ 'open|close'")
)


def count_with_own_commits(t: Trial, requests: int) -> list[int]:
    """How many of our statements each handler finds prepared."""
    return [int(t.post(OWN_STATEMENTS, "/own", key=new_key()).json()[0]) for _ in range(requests)]


def reconnect(t: Trial) -> None:
    t.value(
        "SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity"
        " WHERE usename = 'service'"
    )


@pytest.fixture
def fresh(log: Path) -> Iterator[Trial]:
    """A new service, whose one connection has our statements for own commits prepared."""
    with running_service("user=service", log) as service:
        trial = Trial(service)
        assert count_with_own_commits(trial, 3) == [0, 1, 2]
        yield trial
        trial.close()


def test_own_commits_prepare_again_after_a_reconnect(fresh: Trial) -> None:
    reconnect(fresh)
    assert count_with_own_commits(fresh, 3) == [0, 1, 2]


@pytest.mark.parametrize(
    "drop", ["DISCARD ALL", "DEALLOCATE ALL", "DO $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$"]
)
def test_own_commits_store_the_response_after_a_drop(fresh: Trial, drop: str) -> None:
    handler = script(write(), block("nontransaction", sql(drop)))
    first = fresh.post(handler, "/own")
    expect_fresh(first)
    expect_replay(fresh.post(handler, "/own"), first)
    fresh.expect_effects("order")
    assert count_with_own_commits(fresh, 3) == [0, 0, 0]


def test_own_commits_claim_after_a_drop_without_a_key(fresh: Trial) -> None:
    fresh.post(script(sql("DO $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$")), "/bare")
    expect_fresh(fresh.post(script(write()), "/own"))


@pytest.mark.parametrize("route", ["/own", "/plain"])
def test_requests_go_on_after_a_change_of_the_installation(log: Path, route: str) -> None:
    """The functions then return another type, which a prepared statement cannot follow."""
    name = f"changed_{route[1:]}"

    def install(verb: str, *options: str) -> None:
        subprocess.run(["migrations/migrate", verb, f"dbname={name}"], check=True)
        grant = "--command=SELECT FROM idempotency_grant('service')"
        subprocess.run(["psql", "--no-psqlrc", "--quiet", grant, *options, name], check=True)

    subprocess.run(["createdb", name], check=True)
    install("up", "--file=tests/conformance/protocol/setup.sql")
    with running_service("user=service", log, name) as service:
        t = Trial(service)
        for _ in range(3):
            expect_fresh(t.post(script(write()), route, key=new_key()))
        t.execute("DROP EXTENSION pg_idempotency CASCADE")
        install("portable")
        expect_fresh(t.post(script(write()), route))
