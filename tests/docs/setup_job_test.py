"""The job that pg_idempotency setup schedules, with real runs of pg_cron.

Older versions of pg_cron start their jobs on the minute. So each scenario has a server, and all
wait side by side.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
from harness import wait_until
from manual import example
from setup_command import AS_OWNER, SETUP, application, password_file, request, state
from stock_server import SUPERUSER, Shop, stock_server

Scenario = Callable[[Shop], None]
SCENARIOS: list[Scenario] = []
HEALTHY = "the job has succeeded\ndoctor: ok: 0 critical, 0 warning, 0 unknown"


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def admin(shop: Shop, statements: str) -> str:
    return shop.psql(SUPERUSER, statements, "postgres")


def jobs(shop: Shop) -> str:
    return admin(shop, "SELECT schedule, username FROM cron.job WHERE database = 'shop'")


def on_server(shop: Shop, command: str) -> None:
    shop.shell(SUPERUSER, "sudo -u postgres sh", stdin=f"umask 077; cd; {command}")


def set_up_by_hand(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-extension") + example("setup-cron"))


@scenario
def first_run_deletes_keys_and_keeps_the_password_secret(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    request(shop)
    shop.psql("shop_app", "UPDATE idempotency.idempotency_keys SET expires_at = 'yesterday'")
    admin(shop, "ALTER SYSTEM SET log_statement = 'all'; SELECT pg_reload_conf()")
    said = shop.shell(SUPERUSER, SETUP)
    assert HEALTHY in said and "BYPASSRLS" in said
    assert shop.psql("shop_app", "SELECT count(*) FROM idempotency.idempotency_keys") == "0"
    password = password_file(shop).read_text().strip().removeprefix("*:*:shop:shop_cleaner:")
    log = Path(shop.server.folder, "log").read_text()
    assert len(password) == 32 and "PASSWORD" in log and password not in said + log


@scenario
def command_and_statements_give_the_same_database(shop: Shop) -> None:
    def comparable() -> list[str]:
        """Without passwords, the job's id, and the superuser's name, which sudo changes."""
        differences = rf"SCRAM-SHA-256\S+|\w{{32}}$|^\d+(?=\|)|\b({SUPERUSER}|postgres)\b"
        # Before version 1.5, pg_cron names the current schema, but puts nothing into it.
        lines = [line for line in state(shop) if "pg_cron WITH SCHEMA" not in line]
        return [re.sub(differences, "", line) for line in lines]

    shop.shell(SUPERUSER, SETUP)
    by_command = comparable()
    admin(shop, "DROP EXTENSION pg_cron")
    roles = "shop_cleaner, idempotency_app, idempotency_worker"
    shop.psql(
        SUPERUSER, f"DROP SCHEMA idempotency CASCADE; DROP OWNED BY {roles}; DROP ROLE {roles}"
    )
    password_file(shop).unlink()
    set_up_by_hand(shop)
    assert comparable() == by_command


@scenario
def job_of_the_guide_and_its_neighbour_stay_as_they_are(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, '30 3 * * *'), cron.schedule('0 0 1 1 *', 'SELECT 1')")
    before = state(shop)
    assert HEALTHY in shop.shell(SUPERUSER, SETUP)
    assert state(shop) == before


@scenario
def schedule_follows_the_setting_as_in_schedule_cleanup(shop: Shop) -> None:
    set_up_by_hand(shop)
    shop.psql(SUPERUSER, "SELECT idempotency.idempotency_configure('cleanup_interval', '7min')")
    assert "has no cron schedule" in shop.shell(SUPERUSER, SETUP, status=3)
    shop.psql(SUPERUSER, "SELECT idempotency.idempotency_configure('cleanup_interval', '2 hours')")
    assert "was */5 * * * *" in shop.shell(SUPERUSER, SETUP)
    assert jobs(shop) == "0 */2 * * *|shop_cleaner"
    hint = shop.psql(SUPERUSER, "SELECT idempotency.idempotency_schedule_cleanup()", status=3)
    assert "'0 */2 * * *'" in hint


@scenario
def job_that_is_switched_off_stays_off(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, active => false)")
    before = state(shop)
    assert "is switched off" in shop.shell(SUPERUSER, SETUP, status=3)
    assert state(shop) == before


@scenario
def role_of_that_name_with_another_purpose_is_left_alone(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    for options in ("LOGIN", "LOGIN IN ROLE idempotency_worker, postgres"):
        admin(shop, f"DROP ROLE IF EXISTS shop_cleaner; CREATE ROLE shop_cleaner {options}")
        before = state(shop)
        assert "has another purpose" in shop.shell(SUPERUSER, SETUP, status=3)
        assert state(shop) == before


@scenario
def job_of_another_server_gets_a_password_and_the_port(shop: Shop) -> None:
    """A promoted standby or a restore has the job and its runs, but not the password file."""
    set_up_by_hand(shop)
    history = """
        UPDATE cron.job SET nodeport = 1;
        INSERT INTO cron.job_run_details (jobid, database, username, command, status, start_time)
        SELECT jobid, database, username, command, 'succeeded', now() FROM cron.job"""
    admin(shop, history)
    others = "localhost:*:*:*:wrong\n# without a newline"
    on_server(shop, f"printf '{others}' >.pgpass")
    assert HEALTHY in shop.shell(SUPERUSER, SETUP)
    assert password_file(shop).read_text().split("\n", 1)[1] == others


@scenario
def line_in_the_password_file_stays_valid(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "ALTER ROLE shop_cleaner PASSWORD NULL")
    before = password_file(shop).read_text()
    assert HEALTHY in shop.shell(SUPERUSER, SETUP)
    assert password_file(shop).read_text() == before


@scenario
def job_that_cannot_log_in_fails_the_command_despite_earlier_runs(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "INSERT INTO cron.job_run_details (jobid, status) VALUES (1, 'succeeded')")
    on_server(shop, "sed -i '1i host all shop_cleaner all reject' data/pg_hba.conf")
    admin(shop, "SELECT pg_reload_conf()")
    before = password_file(shop).read_text()
    assert "pg_hba.conf" in shop.shell(SUPERUSER, SETUP, status=3)
    assert (jobs(shop), password_file(shop).read_text()) == ("*/5 * * * *|shop_cleaner", before)


@scenario
def other_home_gets_no_password(shop: Shop) -> None:
    """Root is not the server's user. Without root, the home is what differs."""
    home = shop.folder if os.getuid() == 0 else "/"
    before = (shop.folder / ".pgpass").read_text()
    said = shop.shell(SUPERUSER, SETUP.replace("sudo -u postgres", f"HOME={home}"), status=3)
    assert "as its system user" in said and not password_file(shop).exists()
    assert (shop.folder / ".pgpass").read_text() == before


@scenario
def killed_run_restores_the_schedule_and_two_at_once_finish(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, '30 3 * * *')")
    usual = jobs(shop)
    variables = shop.environment(SUPERUSER)
    with shop.connect(SUPERUSER, autocommit=False, database="postgres") as blocker:
        # pg_cron cannot record a run, so the command waits.
        blocker.execute("LOCK TABLE cron.job_run_details IN SHARE MODE")
        killed = subprocess.Popen(SETUP, shell=True, env=variables, start_new_session=True)
        wait_until(lambda: jobs(shop) != usual, "the job is due")
        os.killpg(killed.pid, signal.SIGKILL)
        killed.wait()
    with ThreadPoolExecutor() as threads:
        assert all(
            HEALTHY in said for said in threads.map(shop.shell, [SUPERUSER] * 2, [SETUP] * 2)
        )
    assert jobs(shop) == usual


@scenario
def owner_on_a_managed_server_schedules_its_own_job(shop: Shop) -> None:
    admin(shop, "ALTER SYSTEM SET cron.use_background_workers = on; CREATE EXTENSION pg_cron")
    shop.shell(SUPERUSER, "sudo service postgresql restart")
    shop.create_roles()
    assert "you may not schedule jobs" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    admin(shop, example("cron-managed") + "ALTER ROLE shop_owner SET statement_timeout = '20s'")
    assert "the job has succeeded" in shop.shell(SUPERUSER, AS_OWNER)
    assert (jobs(shop), request(shop)) == ("*/5 * * * *|shop_owner", "started")


@scenario
def owner_adds_no_job_beside_one_that_it_cannot_see(shop: Shop) -> None:
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-sql-only") + example("setup-cron"))
    admin(shop, example("cron-managed"))
    assert "may have a job already" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    shop.shell(SUPERUSER, f"{AS_OWNER} --no-job")
    assert jobs(shop) == "*/5 * * * *|shop_cleaner"


@scenario
def owner_learns_how_another_role_gets_its_lost_job_back(shop: Shop) -> None:
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-sql-only") + example("setup-cron"))
    admin(shop, example("cron-managed") + "DELETE FROM cron.job")  # as on a new server
    on_server(shop, "rm .pgpass")
    assert "docs/operating.md#by-hand" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    shop.shell(SUPERUSER, example("setup-cron"))
    assert jobs(shop) == "*/5 * * * *|shop_cleaner"


@scenario
def unusual_names_and_the_owners_settings_work(shop: Shop) -> None:
    name = '"Shop: a\\b"'
    settings = f"""
        ALTER DATABASE shop RENAME TO {name};
        ALTER DATABASE {name} SET role = shop_owner;
        ALTER DATABASE postgres SET default_transaction_isolation = serializable"""
    admin(shop, settings)
    said = shop.shell(SUPERUSER, SETUP.replace(" shop ", " 'Shop: a\\b' ") + " --schema 'My keys'")
    assert HEALTHY in said


def run(function: Scenario, folder: Path) -> None:
    with stock_server() as server:
        shop = Shop(server, folder)
        application(shop, "shop")
        shop.shell(SUPERUSER, example("setup-cron-load"))
        function(shop)


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[Scenario, Future[None]]]:
    with ThreadPoolExecutor(len(SCENARIOS)) as threads:
        yield {one: threads.submit(run, one, tmp_path_factory.mktemp("shop")) for one in SCENARIOS}


@pytest.mark.parametrize("function", SCENARIOS)
def test_scenario(function: Scenario, results: dict[Scenario, Future[None]]) -> None:
    results[function].result()
