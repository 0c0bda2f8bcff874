"""Tests the prepared statements of the driver. run.sh sets the environment."""

import os
import subprocess
from pathlib import Path

import pytest
from bed import running_service
from script import COUNT, KILL_SESSION, action, script, sql, write
from trial import Trial, expect_fresh, new_key

HAS_PREPARED = script(action("query", "SELECT EXISTS (SELECT FROM pg_prepared_statements)"))


def prepares(t: Trial) -> bool:
    """The first request on a connection never does."""
    t.post(script(write()), key=new_key())
    return bool(t.post(HAS_PREPARED, key=new_key()).json() == ["t"])


@pytest.mark.parametrize(
    "statement, attempts",
    [("DEALLOCATE ALL", 1), ("DO $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$", 2)],
    ids=["seen", "hidden"],
)
def test_handler_can_drop_prepared_statements(t: Trial, statement: str, attempts: int) -> None:
    t.post(script(sql(KILL_SESSION)), key=new_key())  # the next connection is a new one
    assert prepares(t)
    expect_fresh(t.post(script(COUNT, sql(statement), write("after"))))
    t.expect_effects("order", "after")
    t.expect_attempts(attempts)


def test_nothing_is_prepared_behind_pgbouncer(log: Path) -> None:
    folder = os.environ["PGHOST"] + "/pgbouncer"
    command = ["tests/support/pgbouncer.sh", "start", folder, "host=" + os.environ["PGHOST"]]
    conninfo = subprocess.check_output(command, text=True).strip()
    try:
        with running_service(conninfo, log) as service:
            assert not prepares(Trial(service))
    finally:
        subprocess.run(["tests/support/pgbouncer.sh", "stop", folder], check=True)
