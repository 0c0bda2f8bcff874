"""Runs of the real pg_cron, in each way that it can run the cleanup.

Older versions start their jobs on the minute. So each scenario has a server and waits for only one
run, and all scenarios wait side by side. All other tests let jobs.py run the jobs at once, so add a
test here only if it depends on what pg_cron itself does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
from excerpt import excerpt
from harness import Wait
from manual import example
from setup_command import (
    AS_OWNER,
    HEALTHY,
    SETUP,
    admin,
    configure,
    dump_with_backup_role,
    job_by_hand,
    load_pg_cron,
    on_server,
    password_file,
    request,
    restore,
    save_password_on_server,
    schedules,
    set_up_by_hand,
    set_up_sql_only_by_hand,
)
from stock_server import ROOT, SUPERUSER, Shop, stock_server

Scenario = Callable[[Shop], None]
SCENARIOS: list[Scenario] = []
DOCTOR = example("production-doctor")
WORKERS = "cron.use_background_workers on"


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
    load_pg_cron(shop, "log_statement all")
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    add_keys(shop)
    said = shop.shell(SUPERUSER, example("setup-command"))
    assert HEALTHY in said and "BYPASSRLS" in said
    assert_that_only_expired_keys_are_gone(shop)
    password = password_file(shop).read_text().strip().removeprefix("*:*:shop:shop_cleaner:")
    log = Path(shop.server.folder, "log").read_text()
    assert len(password) == 32 and "PASSWORD" in log and password not in said + log
    job = admin(shop, "SELECT jobname, schedule, command, database, username FROM cron.job")
    assert job.split("|") == re.findall(r"'([^']+)'", job_by_hand())


@scenario
def job_that_cannot_log_in_fails_the_command_despite_earlier_runs(shop: Shop) -> None:
    on_server(shop, "sed -i '1i host all shop_cleaner all reject' data/pg_hba.conf")
    load_pg_cron(shop)
    set_up_by_hand(shop)
    admin(shop, "INSERT INTO cron.job_run_details (jobid, status) VALUES (1, 'succeeded')")
    before = (schedules(shop), password_file(shop).read_text())
    assert "pg_hba.conf" in shop.shell(SUPERUSER, SETUP, status=3)
    assert (schedules(shop), password_file(shop).read_text()) == before
    assert admin(shop, example("cron-runs")) == "failed|connection failed"
    assert "connection failed" in shop.shell(SUPERUSER, DOCTOR, status=1)


@scenario
def owner_on_a_managed_server_schedules_its_own_job(shop: Shop) -> None:
    load_pg_cron(shop, WORKERS)
    admin(shop, "CREATE EXTENSION pg_cron")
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
    load_pg_cron(shop, WORKERS, "cron.database_name shop")
    shop.shell(SUPERUSER, example("setup-extension"))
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
    assert "dropped the role shop_cleaner" in shop.shell(SUPERUSER, example("production-remove"))
    assert shop.psql(SUPERUSER, "TABLE cron.job") == ""


@scenario
def job_without_a_history_on_the_socket_is_proved_by_its_key(shop: Shop) -> None:
    load_pg_cron(shop, "cron.log_run off", f"cron.host {shop.server.folder}")
    said = shop.shell(SUPERUSER, SETUP)
    assert HEALTHY in said and "now connects to localhost" in said
    assert shop.psql(SUPERUSER, "TABLE idempotency.principals") == ""


@scenario
def owner_needs_neither_schedule_in_database_nor_a_history_nor_a_key(shop: Shop) -> None:
    """The application's table of principals is empty, so there can be no test key."""
    load_pg_cron(shop, WORKERS, "cron.database_name shop", "cron.log_run off")
    shop.psql(SUPERUSER, "CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO shop_owner")
    shop.psql("shop_owner", "CREATE TABLE principals (id uuid PRIMARY KEY)")
    assert "the job has succeeded" in shop.shell(SUPERUSER, f"{AS_OWNER} --schema public")
    job = shop.psql("shop_owner", "SELECT schedule, command FROM cron.job")
    assert job == "*/5 * * * *|CALL public.idempotency_cleanup(NULL::integer)"


@scenario
def init_script_of_the_image_needs_neither_tcp_nor_a_password(shop: Shop) -> None:
    dockerfile = (ROOT / "Dockerfile").read_text().replace("\\\n", "")
    assert re.findall(r"(?m)^FROM \S+(.*)", dockerfile) == [" AS production"]
    assert not re.search(r"(?m)^[^#\n]*initdb\.d", dockerfile)  # a restore needs an empty database
    [settings] = re.findall(r"(?m)^RUN (.*)>>\S+/postgresql.conf.sample$", dockerfile)
    on_server(shop, f"{settings} >>data/postgresql.conf")
    configure(shop, "listen_addresses ''")
    script = "POSTGRES_DB=shop POSTGRES_USER=postgres; sudo -u postgres " + excerpt(
        "Dockerfile", "pg_idempotency setup"
    )
    assert HEALTHY in shop.shell(SUPERUSER, script)
    assert not password_file(shop).exists()


@scenario
def other_job_survives_the_set_up_and_the_removal(shop: Shop) -> None:
    load_pg_cron(shop)
    save_password_on_server(shop, "shop_owner")
    set_up_sql_only_by_hand(shop)
    other_job = """SELECT cron.schedule_in_database('other', '* * * * *',
        'BEGIN; INSERT INTO orders DEFAULT VALUES; COMMIT', 'shop', 'shop_owner')"""
    admin(shop, other_job)

    assert "dropped the role shop_cleaner" in shop.shell(SUPERUSER, example("production-remove"))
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
