"""Tests the prepared statements of the driver. run.sh sets the environment."""

import os
import subprocess
from pathlib import Path

from bed import running_service
from script import COUNT, KILL_SESSION, action, script, sql, write
from trial import Trial, expect_fresh, new_key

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
    finally:
        subprocess.run(["tests/support/pgbouncer.sh", "stop", folder], check=True)
