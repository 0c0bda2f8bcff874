"""Each printed remedy, typed as printed, cures its finding and leaves everybody working.

A row of remedies.py names a fault. The commands come from the product's output, and the set-up from
the manual. Each row starts from a copy of the whole server, because remedies change roles.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import psycopg
import pytest
from harness import wait_until
from jobs import run_jobs, with_jobs
from manual import example
from remedies import BOTH, OTHER_JOB, OWNER, REPLAY, SETUP, Fault, request, runs
from setup_command import admin, save_password_on_server
from stock_server import SUPERUSER, Server, Shop

RUNS = runs()
PROBES = {
    "replay": ("shop_app", REPLAY),
    "request": ("shop_app", request("second", "reply.next = 'run'")),
    "owner": ("shop_owner", "CREATE TABLE refunds ()"),
    "backup": ("backup", "TABLE orders"),
    "monitor": ("monitor", example("production-open-cases")),
    "pg_monitor": ("exporter", example("production-open-cases")),
}
TEMPLATES = "data/base/1 data/base/4"  # half of the files, which no row changes


def type_lines(shop: Shop, text: str) -> None:
    role = "shop_owner" if "-- Log in as shop_owner" in text else SUPERUSER
    variables = f"CONNINFO=dbname=shop OWNER_CONNINFO={OWNER}; "
    for number, part in enumerate(re.split(r"(?m)^ *\$ (.*)$", text)):
        if number % 2:
            command = re.sub(r"\S*/(?=migrations/)", "", part)
            if SETUP in command:
                with_jobs(shop, command)
            else:
                shop.shell(SUPERUSER, variables + command)
        elif part.strip():
            shop.psql(role, part)


def findings(shop: Shop, role: str = SUPERUSER) -> list[dict[str, Any]]:
    report = shop.shell(role, example("production-doctor").strip() + " --json || true")
    return [one for one in json.loads(report)["findings"] if one["status"] != "ok"]


def follow_the_doctor(shop: Shop, role: str) -> str:
    """Returns what it has said. A role that gains a privilege may then see that it needs more."""
    said = ""
    for _ in range(1 if role == SUPERUSER else 4):
        for finding in findings(shop, role):
            remedy = "\n".join(finding["remedy"])
            if remedy not in said:  # two checks can ask for the same policy
                type_lines(shop, remedy)
            said += f"{finding['status']} {finding['found']}\n{remedy}\n"
    return said


def follow_the_hints(shop: Shop, fault: Fault) -> str:
    said = shop.shell(SUPERUSER, f"set +e\n{fault.said_by}\ntrue")
    for hint in re.finditer(fault.hint, said):
        type_lines(shop, fault.typed_as.format(*hint.groups()))
    return said


def broken_probes(shop: Shop) -> dict[str, str]:
    broken = {}
    for name, (role, statement) in PROBES.items():
        try:
            shop.sql(role, statement)
        except psycopg.Error as error:
            broken[name] = str(error)
    if said := shop.shell(SUPERUSER, example("production-dump").strip() + " || true"):
        broken["dump"] = said
    return broken


def wait_for_launcher(shop: Shop) -> None:
    query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'pg_cron launcher'"
    wait_until(lambda: shop.sql(SUPERUSER, query), "the launcher of pg_cron runs")


def while_stopped(shop: Shop, command: str, mode: str = "fast") -> None:
    pg_ctl = Path(shop.server.folder, "bindir").read_text().strip() + "/pg_ctl"
    stop = f"{pg_ctl} -D data --mode={mode} stop"
    shop.shell(SUPERUSER, f"sudo -u postgres sh -ec 'cd; {stop}; {command}'")
    shop.shell(SUPERUSER, "sudo service postgresql restart")
    wait_for_launcher(shop)


def set_up(shop: Shop, way: str) -> None:
    """Follows the manual, and adds other logins, another job and a stored response."""
    shop.create_database()
    shop.shell(SUPERUSER, example(f"setup-{way}") + example("setup-cron"))
    if way == "sql-only":
        shop.psql("shop_owner", example("setup-cron-owner"))
    monitor = example("production-monitor-role")
    support = monitor.replace("monitor", "support").replace("open_cases", "lookup")
    exporter = example("monitoring-role").replace("doctor", "exporter")
    shop.psql(SUPERUSER, monitor + support + exporter + example("production-backup-role"))
    shop.save_password("*")
    admin(shop, OTHER_JOB)
    save_password_on_server(shop, "support")
    shop.sql("shop_app", request("first", "reply.next = 'run'"))
    run_jobs(shop)
    assert findings(shop) == []


@pytest.fixture(scope="module")
def shop(cron_server: Server, tmp_path_factory: pytest.TempPathFactory) -> Shop:
    """The server's folder has a copy of its data for each installation."""
    for way in BOTH:
        shop = Shop(cron_server, tmp_path_factory.mktemp("shop"))
        set_up(shop, way)
        save = f"mkdir {way}; cp -a data {way}; mv .pgpass {way}; cd {way}; rm -r {TEMPLATES}"
        while_stopped(shop, save)
        admin(shop, "DROP EXTENSION pg_cron")
    return shop


@pytest.mark.parametrize("name, way", [(name, way) for name in RUNS for way in RUNS[name].ways])
def test_remedy_cures_and_harms_nobody(shop: Shop, name: str, way: str) -> None:
    fault = RUNS[name]
    restore = f"mv {TEMPLATES} .; rm -r data; cp -a {way}/data {way}/.pgpass .; mv 1 4 data/base"
    while_stopped(shop, restore, "immediate")
    type_lines(shop, fault.commands)
    if "job-" in name:
        run_jobs(shop)

    if fault.said_by:
        said = follow_the_hints(shop, fault)
    else:
        said = follow_the_doctor(shop, fault.examiner)
    print(said)
    assert [text for text in fault.found.split(" & ") if not re.search(text, said)] == []
    type_lines(shop, fault.decision)

    assert run_jobs(shop) == ["idempotency_cleanup shop", "report"]
    wait_for_launcher(shop)
    wrong = {one["check"]: one["found"] for one in findings(shop, fault.examiner)}
    wrong |= broken_probes(shop)
    assert {probe: text for probe, text in wrong.items() if probe not in fault.lost.split()} == {}
