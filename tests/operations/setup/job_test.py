"""The job that pg_idempotency setup and the manual schedule. jobs.py runs it."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import wait_until
from jobs import run_jobs, with_jobs
from manual import example
from setup_command import (
    AS_OWNER,
    HEALTHY,
    SETUP,
    admin,
    application,
    on_server,
    password_file,
    save_password_on_server,
    schedules,
    set_up_by_hand,
    state,
)
from stock_server import SUPERUSER, Server, Shop


@pytest.fixture
def shop(cron_server: Server, tmp_path: Path) -> Iterator[Shop]:
    reader = Shop(cron_server, tmp_path)
    application(reader, "shop")
    yield reader
    admin(reader, "DROP EXTENSION IF EXISTS pg_cron; ALTER DATABASE postgres RESET ALL")
    password_file(reader).unlink(missing_ok=True)


def test_command_and_statements_give_the_same_database(shop: Shop) -> None:
    def comparable() -> list[str]:
        """Without passwords, the job's id, and the superuser's name, which sudo changes."""
        differences = rf"SCRAM-SHA-256\S+|\w{{32}}$|^\d+(?=\|)|\b({SUPERUSER}|postgres)\b"
        # Before version 1.5, pg_cron names the current schema, but puts nothing into it.
        lines = [line for line in state(shop) if "pg_cron WITH SCHEMA" not in line]
        return [re.sub(differences, "", line) for line in lines]

    with_jobs(shop, SETUP)
    by_command = comparable()
    admin(shop, "DROP EXTENSION pg_cron")
    roles = "shop_cleaner, idempotency_app, idempotency_worker"
    shop.psql(
        SUPERUSER, f"DROP SCHEMA idempotency CASCADE; DROP OWNED BY {roles}; DROP ROLE {roles}"
    )
    password_file(shop).unlink()
    set_up_by_hand(shop)
    assert comparable() == by_command


def test_job_of_the_guide_and_its_neighbour_stay_as_they_are(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, '30 3 * * *'), cron.schedule('0 0 1 1 *', 'SELECT 1')")
    before = state(shop)
    assert HEALTHY in with_jobs(shop, SETUP)
    assert state(shop) == before


def test_schedule_follows_the_setting_as_in_schedule_cleanup(shop: Shop) -> None:
    set_up_by_hand(shop)
    shop.psql(SUPERUSER, "SELECT idempotency.idempotency_configure('cleanup_interval', '7min')")
    assert "has no cron schedule" in shop.shell(SUPERUSER, SETUP, status=3)
    shop.psql(SUPERUSER, "SELECT idempotency.idempotency_configure('cleanup_interval', '2 hours')")
    assert "was */5 * * * *" in with_jobs(shop, SETUP)
    assert schedules(shop) == "0 */2 * * *|shop_cleaner"
    hint = shop.psql(SUPERUSER, "SELECT idempotency.idempotency_schedule_cleanup()", status=3)
    assert "'0 */2 * * *'" in hint


def test_job_that_is_switched_off_stays_off(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, active => false)")
    before = state(shop)
    assert "is switched off" in shop.shell(SUPERUSER, SETUP, status=3)
    assert state(shop) == before


def test_role_of_that_name_with_another_purpose_is_left_alone(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    for options in ("LOGIN", "LOGIN IN ROLE idempotency_worker, postgres"):
        admin(shop, f"DROP ROLE IF EXISTS shop_cleaner; CREATE ROLE shop_cleaner {options}")
        before = state(shop)
        assert "has another purpose" in shop.shell(SUPERUSER, SETUP, status=3)
        assert state(shop) == before


def test_job_of_another_server_gets_a_password_and_the_port(shop: Shop) -> None:
    """A promoted standby or a restore has the job and its runs, but not the password file."""
    set_up_by_hand(shop)
    history = """
        UPDATE cron.job SET nodeport = 1;
        INSERT INTO cron.job_run_details (jobid, database, username, command, status, start_time)
        SELECT jobid, database, username, command, 'succeeded', now() FROM cron.job"""
    admin(shop, history)
    others = "localhost:*:*:*:wrong\n# without a newline"
    on_server(shop, f"printf '{others}' >.pgpass")
    assert HEALTHY in with_jobs(shop, SETUP)
    assert password_file(shop).read_text().split("\n", 1)[1] == others


def test_line_in_the_password_file_stays_valid(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "ALTER ROLE shop_cleaner PASSWORD NULL")
    before = password_file(shop).read_text()
    assert HEALTHY in with_jobs(shop, SETUP)
    assert password_file(shop).read_text() == before


def test_other_home_gets_no_password(shop: Shop) -> None:
    """Root is not the server's user. Without root, the home is what differs."""
    home = shop.folder if os.getuid() == 0 else "/"
    before = (shop.folder / ".pgpass").read_text()
    said = with_jobs(shop, SETUP.replace("sudo -u postgres", f"HOME={home}"), status=3)
    assert "as its system user" in said and not password_file(shop).exists()
    assert (shop.folder / ".pgpass").read_text() == before


def test_killed_run_restores_the_schedule_and_two_at_once_finish(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, '30 3 * * *')")
    usual = schedules(shop)
    variables = shop.environment(SUPERUSER)
    # Nothing runs the job yet, so the command waits.
    with subprocess.Popen(SETUP, shell=True, env=variables, start_new_session=True) as killed:
        try:
            wait_until(lambda: schedules(shop) != usual, "the job is due")
        finally:
            os.killpg(killed.pid, signal.SIGKILL)
    said = with_jobs(shop, f"{SETUP} >first & {SETUP}; wait $!; cat first")
    assert said.count(HEALTHY) == 2
    assert schedules(shop) == usual


def test_owner_adds_no_job_beside_one_that_it_cannot_see(shop: Shop) -> None:
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-sql-only") + example("setup-cron"))
    admin(shop, example("cron-managed"))
    assert "may have a job already" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    shop.shell(SUPERUSER, f"{AS_OWNER} --no-job")
    assert schedules(shop) == "*/5 * * * *|shop_cleaner"


def test_owner_learns_how_another_role_gets_its_lost_job_back(shop: Shop) -> None:
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-sql-only") + example("setup-cron"))
    admin(shop, example("cron-managed") + "DELETE FROM cron.job")  # as on a new server
    on_server(shop, "rm .pgpass")
    assert "docs/operating.md#by-hand" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    shop.shell(SUPERUSER, example("setup-cron"))
    assert schedules(shop) == "*/5 * * * *|shop_cleaner"


def test_unusual_names_and_the_owners_settings_work(shop: Shop) -> None:
    name = '"Shop: a\\b"'
    settings = f"""
        ALTER DATABASE shop RENAME TO {name};
        ALTER DATABASE {name} SET role = shop_owner;
        ALTER DATABASE postgres SET default_transaction_isolation = serializable"""
    admin(shop, settings)
    said = with_jobs(shop, SETUP.replace(" shop ", " 'Shop: a\\b' ") + " --schema 'My keys'")
    assert HEALTHY in said


def test_steps_by_hand_can_be_repeated_beside_another_job(shop: Shop) -> None:
    save_password_on_server(shop, "shop_owner")
    set_up_by_hand(shop)
    shop.shell(SUPERUSER, example("setup-cron"))  # as after a restore, when the role exists
    admin(shop, "SELECT cron.schedule_in_database('a', '@daily', 'SELECT', 'shop', 'shop_owner')")
    assert run_jobs(shop) == ["a", "idempotency_cleanup shop"]
    assert shop.shell(SUPERUSER, example("production-doctor")).startswith("ok:")


def test_security_notice_repairs_the_set_up_of_1_8(shop: Shop) -> None:
    old_set_up = r"""
        CREATE EXTENSION pg_idempotency;
        SELECT idempotency_install();
        GRANT idempotency_app TO shop_app;
        GRANT SELECT ON principals, idempotency_keys TO pg_database_owner;
        \connect postgres
        CREATE EXTENSION pg_cron;
        SELECT cron.schedule_in_database('idempotency_cleanup shop', '*/5 * * * *',
          'CALL public.idempotency_cleanup(NULL::integer)', 'shop')"""
    shop.psql(SUPERUSER, old_set_up)
    shop.psql(SUPERUSER, example("notice-schema"))
    with_jobs(shop, example("update-command"))
    admin(shop, example("notice-unschedule"))
    job = admin(shop, "SELECT command, username FROM cron.job")
    assert job == example("notice-command") + "|shop_cleaner"
    assert "must be owner" in shop.psql("shop_owner", "ALTER SCHEMA public RENAME TO a", status=3)
    shop.psql("shop_owner", "CREATE TABLE refunds ()")
    assert shop.shell(SUPERUSER, example("production-doctor")).startswith("ok:")
