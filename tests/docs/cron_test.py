"""Schedules the cleanup as the manual and the doctor say, and waits for real runs.

pg_cron starts its jobs on the minute. So each scenario has a server, and all wait side by side.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from manual import example
from stock_server import SUPERUSER, Shop, stock_server

Scenario = Callable[[Shop], None]
SCENARIOS: list[Scenario] = []
# One key is alive, and the others fill several batches.
KEYS = """
    INSERT INTO idempotency.principals VALUES (gen_random_uuid());
    INSERT INTO idempotency.idempotency_keys
      (principal_id, key, action, request_sha256, state, expires_at)
    SELECT id, gen_random_uuid(), 'a', '', 'completed', now() + (1 - 2 * n) * interval '1 day'
    FROM idempotency.principals, generate_series(0, 2500) AS n"""


def scenario(function: Scenario) -> Scenario:
    SCENARIOS.append(function)
    return function


def install_extension(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-extension"))
    shop.psql(SUPERUSER, KEYS)


def install_sql_only(shop: Shop) -> None:
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-sql-only"))
    shop.psql("shop_owner", KEYS)


def schedule(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-cron-load") + example("setup-cron"))


def schedule_other_job(shop: Shop) -> None:
    other_job = """SELECT cron.schedule_in_database('other', '* * * * *',
        'BEGIN; INSERT INTO orders DEFAULT VALUES; COMMIT', 'shop', 'shop_owner')"""
    shop.psql(SUPERUSER, other_job, "postgres")


def save_password_on_server(shop: Shop, role: str) -> None:
    command = "sudo -u postgres sh -c 'umask 077; cat >>$HOME/.pgpass'"
    shop.shell(SUPERUSER, command, stdin=f"*:*:*:{role}:change-me")  # some editors add no newline


def finding(shop: Shop) -> dict[str, Any]:
    report = shop.shell(SUPERUSER, "idempotency-doctor --conninfo dbname=shop --json || true")
    [found] = [one for one in json.loads(report)["findings"] if one["check"] == "cleanup_job"]
    return dict(found)


def follow_the_doctor(shop: Shop) -> None:
    [command] = [line for line in finding(shop)["remedy"] if not line.startswith("--")]
    shop.shell(SUPERUSER, command.removeprefix("$ "))


def wait_for_run(shop: Shop, expected: str, database: str = "postgres") -> None:
    """A reader waits for five minutes. The test moves the run to the next minute."""
    shop.psql(SUPERUSER, "SELECT cron.alter_job(jobid, '* * * * *') FROM cron.job", database)
    wait_for(shop, example("cron-runs"), expected, database)


def wait_for(shop: Shop, query: str, expected: str, database: str) -> None:
    deadline = time.monotonic() + 300
    while not (result := shop.psql(SUPERUSER, query, database)).startswith(expected):
        assert time.monotonic() < deadline, result
        time.sleep(2)


def assert_that_the_job_cleans_up(shop: Shop, database: str = "postgres") -> None:
    wait_for_run(shop, "succeeded", database)
    assert (
        shop.psql("shop_app", "SELECT expires_at > now() FROM idempotency.idempotency_keys") == "t"
    )
    assert shop.shell(SUPERUSER, example("production-doctor")).startswith("ok:")
    is_privileged = "SELECT rolsuper FROM cron.job JOIN pg_roles ON rolname = username"
    assert set(shop.psql(SUPERUSER, is_privileged, database).split()) == {"f"}
    shop.psql(SUPERUSER, example("packages-unschedule"), database)
    assert "not scheduled" in finding(shop)["found"]


@scenario
def job_beside_another_job(shop: Shop) -> None:
    install_extension(shop)
    save_password_on_server(shop, "shop_owner")
    schedule(shop)
    shop.shell(SUPERUSER, example("setup-cron"))  # as after a restore, when the role exists
    schedule_other_job(shop)
    assert_that_the_job_cleans_up(shop)
    wait_for(shop, "SELECT count(*) > 0 FROM orders", "t", "shop")


@scenario
def readme_shows_the_job_of_the_command(shop: Shop) -> None:
    shop.shell(SUPERUSER, example("setup-cron-load") + example("setup-command"))
    job = "SELECT jobname, schedule, command, database, username FROM cron.job"
    shown = re.findall(r"'([^']+)'", example("readme-cron"))
    assert shop.psql(SUPERUSER, job, "postgres").split("|") == shown


@scenario
def job_in_the_database_of_the_application(shop: Shop) -> None:
    install_sql_only(shop)
    shop.create_operators()
    shop.shell(SUPERUSER, "sudo pg_conftool set cron.database_name shop")
    shop.shell(SUPERUSER, "sudo pg_conftool set cron.use_background_workers on")
    shop.shell(SUPERUSER, example("setup-cron-load"))
    shop.psql(SUPERUSER, "CREATE EXTENSION pg_cron; " + example("cron-grant"))
    said = shop.psql("shop_cleaner", example("cron-in-shop"))
    confirmation = said[said.index("SELECT") : said.index(";")]
    assert_that_the_job_cleans_up(shop, "shop")
    assert "succeeded|" in shop.psql("shop_cleaner", confirmation)


@scenario
def job_on_a_managed_server(shop: Shop) -> None:
    shop.create_roles()
    shop.shell(SUPERUSER, example("setup-cron-load"))
    save_password_on_server(shop, "shop_owner")  # the provider lets jobs log in
    shop.psql(SUPERUSER, "CREATE EXTENSION pg_cron; " + example("cron-managed"), "postgres")
    shop.shell("shop_owner", example("setup-command-sql-only"))
    shop.psql("shop_owner", KEYS)
    shop.psql(SUPERUSER, "DELETE FROM cron.job_run_details", "postgres")
    assert_that_the_job_cleans_up(shop)


@scenario
def security_notice_repairs_the_set_up_of_1_8(shop: Shop) -> None:
    shop.schema = "public"
    shop.shell(SUPERUSER, example("setup-cron-load"))
    old_set_up = rf"""
        CREATE EXTENSION pg_idempotency;
        SELECT idempotency_install();
        GRANT idempotency_app TO shop_app;
        GRANT SELECT ON principals, idempotency_keys TO pg_database_owner;
        {KEYS};
        \connect postgres
        CREATE EXTENSION pg_cron;
        SELECT cron.schedule_in_database('idempotency_cleanup shop', '*/5 * * * *',
          'CALL public.idempotency_cleanup(NULL::integer)', 'shop')"""
    shop.psql(SUPERUSER, old_set_up)
    shop.psql(SUPERUSER, example("notice-schema"))
    shop.shell(SUPERUSER, example("update-command"))
    shop.psql(SUPERUSER, example("notice-unschedule"), "postgres")
    assert shop.psql(SUPERUSER, "SELECT command FROM cron.job", "postgres") == example(
        "notice-command"
    )
    assert "must be owner" in shop.psql("shop_owner", "ALTER SCHEMA public RENAME TO a", status=3)
    shop.psql("shop_owner", "CREATE TABLE refunds ()")
    assert_that_the_job_cleans_up(shop)


@scenario
def other_job_survives_the_removal_and_a_restart(shop: Shop) -> None:
    install_sql_only(shop)
    save_password_on_server(shop, "shop_owner")
    libraries = "$libdir/auto_explain, pg_stat_statements"
    shop.shell(SUPERUSER, f"sudo pg_conftool set shared_preload_libraries '{libraries}'")
    shop.shell(SUPERUSER, "sudo service postgresql restart")
    schedule(shop)
    assert shop.psql(SUPERUSER, "SHOW shared_preload_libraries") == f"{libraries},pg_cron"
    schedule_other_job(shop)

    shop.psql(SUPERUSER, example("packages-unschedule"), "postgres")
    shop.psql("shop_owner", example("packages-drop-schema"))
    shop.psql(SUPERUSER, example("production-drop-owned"))
    shop.psql(SUPERUSER, "DROP ROLE shop_cleaner")
    shop.shell(SUPERUSER, "sudo service postgresql restart")
    shop.psql("shop_owner", "TRUNCATE orders")
    wait_for(shop, "SELECT count(*) > 0 FROM orders", "t", "shop")


@scenario
def doctor_repairs_a_failed_login(shop: Shop) -> None:
    install_extension(shop)
    without_password_file = example("setup-cron").replace(".pgpass", "elsewhere")
    shop.shell(SUPERUSER, example("setup-cron-load") + without_password_file)
    assert finding(shop)["status"] != "ok"
    wait_for_run(shop, "failed|connection failed")
    assert finding(shop)["status"] == "warning"
    follow_the_doctor(shop)
    assert_that_the_job_cleans_up(shop)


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
def test_jobs_run(runs: dict[Scenario, Future[None]], function: Scenario) -> None:
    runs[function].result()
