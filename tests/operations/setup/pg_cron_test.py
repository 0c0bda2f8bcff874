"""Runs of the real pg_cron, in each way that it can run the cleanup.

Older versions start their jobs on the minute. So each scenario has a server and waits for only one
run, and all scenarios wait side by side.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
from harness import Wait
from manual import example
from setup_command import (
    HEALTHY,
    SETUP,
    admin,
    dump_with_backup_role,
    on_server,
    password_file,
    request,
    restore,
    save_password_on_server,
    schedules,
    set_up_by_hand,
)
from stock_server import SUPERUSER, Shop, stock_server

Scenario = Callable[[Shop], None]
SCENARIOS: list[Scenario] = []
DOCTOR = example("production-doctor")


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def add_keys(shop: Shop) -> None:
    """One key is alive, and the expired ones fill several batches."""
    assert request(shop) == "started"
    expired = """
        INSERT INTO idempotency.idempotency_keys
          (principal_id, key, action, request_sha256, state, expires_at)
        SELECT principal_id, gen_random_uuid(), 'a', '', 'completed', 'yesterday'
        FROM idempotency.idempotency_keys, generate_series(1, 2500)"""
    shop.psql("shop_app", expired)


def assert_that_only_expired_keys_are_gone(shop: Shop) -> None:
    assert shop.psql("shop_app", "SELECT count(*) FROM idempotency.idempotency_keys") == "1"
    assert request(shop) == "replay"


def wait_for(shop: Shop, query: str, expected: str) -> None:
    wait = Wait(f"{query} gives {expected}")
    while not shop.psql(SUPERUSER, query).startswith(expected):
        wait.pause(1)


@scenario
def first_run_deletes_keys_and_keeps_the_password_secret(shop: Shop) -> None:
    shop.shell(SUPERUSER, "sudo pg_conftool set log_statement all")
    shop.shell(SUPERUSER, example("setup-cron-load") + f"{SETUP} --no-job")
    add_keys(shop)
    said = shop.shell(SUPERUSER, example("setup-command"))
    assert HEALTHY in said and "BYPASSRLS" in said
    assert_that_only_expired_keys_are_gone(shop)
    password = password_file(shop).read_text().strip().removeprefix("*:*:shop:shop_cleaner:")
    log = Path(shop.server.folder, "log").read_text()
    assert len(password) == 32 and "PASSWORD" in log and password not in said + log
    job = admin(shop, "SELECT jobname, schedule, command, database, username FROM cron.job")
    assert job.split("|") == re.findall(r"'([^']+)'", example("readme-cron"))


@scenario
def job_that_cannot_log_in_fails_the_command_despite_earlier_runs(shop: Shop) -> None:
    on_server(shop, "sed -i '1i host all shop_cleaner all reject' data/pg_hba.conf")
    shop.shell(SUPERUSER, example("setup-cron-load"))
    set_up_by_hand(shop)
    admin(shop, "INSERT INTO cron.job_run_details (jobid, status) VALUES (1, 'succeeded')")
    before = (schedules(shop), password_file(shop).read_text())
    assert "pg_hba.conf" in shop.shell(SUPERUSER, SETUP, status=3)
    assert (schedules(shop), password_file(shop).read_text()) == before
    assert admin(shop, example("cron-runs")) == "failed|connection failed"
    assert "connection failed" in shop.shell(SUPERUSER, DOCTOR, status=1)


@scenario
def owner_on_a_managed_server_schedules_its_own_job(shop: Shop) -> None:
    shop.shell(SUPERUSER, "sudo pg_conftool set cron.use_background_workers on")
    shop.shell(SUPERUSER, example("setup-cron-load"))
    admin(shop, "CREATE EXTENSION pg_cron")
    shop.create_roles()
    command = example("setup-command-sql-only")
    assert "you may not schedule jobs" in shop.shell("shop_owner", command, status=3)
    add_keys(shop)
    admin(shop, example("cron-managed") + "ALTER ROLE shop_owner SET statement_timeout = '20s'")
    assert "the job has succeeded" in shop.shell("shop_owner", command)
    assert schedules(shop) == "*/5 * * * *|shop_owner"
    assert_that_only_expired_keys_are_gone(shop)
    assert shop.shell(SUPERUSER, DOCTOR).startswith("ok:")


@scenario
def job_in_the_database_of_the_application_runs_and_needs_a_backup_role(shop: Shop) -> None:
    shop.shell(SUPERUSER, "sudo pg_conftool set cron.database_name shop")
    shop.shell(SUPERUSER, "sudo pg_conftool set cron.use_background_workers on")
    shop.shell(SUPERUSER, example("setup-cron-load") + example("setup-extension"))
    shop.create_operators()
    add_keys(shop)
    shop.psql(SUPERUSER, "CREATE EXTENSION pg_cron; " + example("cron-grant"))
    said = shop.psql("shop_cleaner", example("cron-in-shop"))
    shop.psql(SUPERUSER, "SELECT cron.alter_job(1, '* * * * *')")  # a reader waits five minutes
    wait_for(shop, example("cron-runs"), "succeeded")
    confirmation = said[said.index("SELECT") : said.index(";")]
    assert "succeeded|" in shop.psql("shop_cleaner", confirmation)
    assert shop.shell(SUPERUSER, DOCTOR).startswith("ok:")

    assert "cron" in shop.shell(SUPERUSER, example("production-dump"), status=1)
    dump_with_backup_role(shop)
    restore(shop)
    assert_that_only_expired_keys_are_gone(shop)
    assert shop.psql("shop_cleaner", "SELECT jobname FROM cron.job") == "idempotency_cleanup"
    shop.psql(SUPERUSER, example("packages-unschedule"))
    assert "not scheduled" in shop.shell(SUPERUSER, DOCTOR, status=1)


@scenario
def other_job_and_other_libraries_survive_the_set_up_and_the_removal(shop: Shop) -> None:
    libraries = "$libdir/auto_explain, pg_stat_statements"
    shop.shell(SUPERUSER, f"sudo pg_conftool set shared_preload_libraries '{libraries}'")
    shop.shell(SUPERUSER, "sudo service postgresql restart\n" + example("setup-cron-load"))
    assert shop.psql(SUPERUSER, "SHOW shared_preload_libraries") == f"{libraries},pg_cron"
    save_password_on_server(shop, "shop_owner")
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-sql-only") + example("setup-cron"))
    other_job = """SELECT cron.schedule_in_database('other', '* * * * *',
        'BEGIN; INSERT INTO orders DEFAULT VALUES; COMMIT', 'shop', 'shop_owner')"""
    admin(shop, other_job)

    admin(shop, example("packages-unschedule"))
    shop.psql("shop_owner", example("packages-drop-schema"))
    shop.psql(SUPERUSER, example("production-drop-owned"))
    shop.psql(SUPERUSER, "DROP ROLE shop_cleaner")
    shop.shell(SUPERUSER, "sudo service postgresql restart")
    shop.psql("shop_owner", "TRUNCATE orders")
    wait_for(shop, "SELECT count(*) > 0 FROM orders", "t")


def run_on_new_server(function: Scenario, folder: Path) -> None:
    with stock_server() as server:
        shop = Shop(server, folder)
        shop.create_database()
        function(shop)


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[Scenario, Future[None]]]:
    with ThreadPoolExecutor(len(SCENARIOS)) as threads:
        yield {
            function: threads.submit(run_on_new_server, function, tmp_path_factory.mktemp("shop"))
            for function in SCENARIOS
        }


@pytest.mark.parametrize("function", SCENARIOS)
def test_scenario(runs: dict[Scenario, Future[None]], function: Scenario) -> None:
    runs[function].result()
