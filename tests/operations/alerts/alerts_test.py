"""The rules for Prometheus fire on what the adapter and the SQL exporter really export."""

import contextlib
import json
import os
import re
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import DEADLINE, Wait, running_cluster
from stock_server import free_port

ROOT = Path(__file__).resolve().parents[3]
SERVICE = ROOT / os.getenv("BUILD", "build") / "tests/scraped_service"
RULES = ROOT / "client/prometheus/alerts.yml"
EXPORTER = RULES.with_name("sql_exporter.yml")
CLEANED_UNTIL = "sql_idempotency_cleaned_until"
IN_EACH_SERVICE = pytest.mark.parametrize(
    ("scenario", "alert"),
    [("failure", "IdempotencyFailures"), ("missing_secret", "IdempotencyMissingSecretOrOpenCase")],
)

Scrape = dict[str, float]


def psql(conninfo: str, sql: str) -> None:
    subprocess.run(["psql", "-Xqc", sql, conninfo], check=True)


@pytest.fixture(scope="module")
def port() -> str:
    return free_port()


@pytest.fixture(scope="module")
def conninfo(port: str) -> Iterator[str]:
    """Has the role that the exporter's file asks for."""
    with running_cluster(stock_port=port) as cluster:
        cluster.run(
            "as", "psql", "-Xc", "CREATE USER owner SUPERUSER PASSWORD 'x'", cluster.conninfo
        )
        cluster.run("as", "psql", "-Xc", "CREATE DATABASE shop", cluster.conninfo)
        shop = f"host=127.0.0.1 port={port} dbname=shop user=owner password=x"
        install = [str(ROOT / "migrations/migrate"), "portable", shop, "--schema", "idempotency"]
        subprocess.run(install, check=True)
        psql(shop, "\n".join(re.findall(r"(?m)^#   (.*)", EXPORTER.read_text())))
        yield shop


def parse(text: str) -> Scrape:
    samples = (line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))
    return {series: float(value) for series, value in samples}


def play(conninfo: str, scenario: str) -> list[str]:
    """Returns the service's metrics before and after the scenario. Each run has a new key."""
    psql(conninfo, "TRUNCATE idempotency.idempotency_keys")
    command = [str(SERVICE), conninfo, scenario]
    return subprocess.check_output(command, text=True, timeout=DEADLINE).split("\f")


def scrapes_around(conninfo: str, scenario: str) -> list[Scrape]:
    return [parse(text) for text in play(conninfo, scenario)]


def expect_alerts(scrapes: list[Scrape], *alerts: str, folder: Path) -> None:
    """With a scrape each minute from the time 0, exactly these alerts fire after the last one."""
    series = [
        {"series": name, "values": " ".join(f"{s[name]:f}" if name in s else "_" for s in scrapes)}
        for name in set().union(*scrapes)
    ]
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{len(scrapes) - 1}m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    (folder / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", folder / "test.yml"], check=True)


def with_cleanup(scrapes: list[Scrape]) -> list[Scrape]:
    """Adds a cleanup that keeps up."""
    return [scrape | {CLEANED_UNTIL: 60 * minute} for minute, scrape in enumerate(scrapes)]


def export(port: str, folder: Path) -> Scrape:
    """Runs the SQL exporter, and returns our metric with its time counted from the present."""
    config = folder / "exporter.yml"
    assert "@localhost:5432/" in EXPORTER.read_text()
    config.write_text(EXPORTER.read_text().replace("@localhost:5432/", f"@127.0.0.1:{port}/"))
    address = f"127.0.0.1:{free_port()}"
    command = [
        "prometheus-sql-exporter",
        f"-config.file={config}",
        f"-web.listen-address={address}",
    ]
    client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with subprocess.Popen(command) as exporter:
        try:
            wait, text = Wait("the exporter has run its query"), ""
            while CLEANED_UNTIL not in text:
                assert exporter.poll() is None
                wait.pause()
                with contextlib.suppress(OSError), client.open(f"http://{address}/metrics") as page:
                    text = page.read().decode()
        finally:
            exporter.terminate()
    return {name: at - time.time() for name, at in parse(text).items() if CLEANED_UNTIL in name}


def test_rules_and_metrics_pass_the_checks_of_promtool(conninfo: str) -> None:
    subprocess.run(["promtool", "check", "rules", "--lint-fatal", RULES], check=True)
    metrics = play(conninfo, "failure")[1]
    subprocess.run(["promtool", "check", "metrics"], input=metrics, text=True, check=True)


@IN_EACH_SERVICE
def test_first_event_fires(conninfo: str, tmp_path: Path, scenario: str, alert: str) -> None:
    before, after = scrapes_around(conninfo, scenario)
    expect_alerts(with_cleanup([before] * 30 + [after]), alert, folder=tmp_path)


@IN_EACH_SERVICE
def test_event_before_the_first_scrape_fires(
    conninfo: str, tmp_path: Path, scenario: str, alert: str
) -> None:
    _, after = scrapes_around(conninfo, scenario)
    expect_alerts(with_cleanup([{}] * 30 + [after]), alert, folder=tmp_path)


@IN_EACH_SERVICE
def test_alert_ends_and_missed_scrapes_do_not_bring_it_back(
    conninfo: str, tmp_path: Path, scenario: str, alert: str
) -> None:
    before, after = scrapes_around(conninfo, scenario)
    expect_alerts(with_cleanup([before] + [after] * 5), alert, folder=tmp_path)
    expect_alerts(with_cleanup([before] + [after] * 15), folder=tmp_path)
    expect_alerts(with_cleanup([before] + [after] * 15 + [{}] * 20 + [after]), folder=tmp_path)


def test_replay_and_mistake_of_a_client_fire_nothing(conninfo: str, tmp_path: Path) -> None:
    before, after = scrapes_around(conninfo, "replay_and_reuse")
    assert any('event="refused"' in series for series in after)
    expect_alerts(with_cleanup([before] * 30 + [after]), folder=tmp_path)


def test_each_pool_is_read_at_each_scrape(conninfo: str) -> None:
    before, after = scrapes_around(conninfo, "loan")
    assert after == before | {'idempotency_pool_loans{pool="jobs"}': 1}
    assert {series: value for series, value in before.items() if "_pool_" in series} == {
        f'idempotency_pool_{gauge}{{pool="{pool}"}}': 0
        for gauge in ("loans", "waiters")
        for pool in ("jobs", "main")
    }


def test_two_pools_cannot_share_a_name(conninfo: str) -> None:
    ended = subprocess.run([SERVICE, conninfo, "same_name"], capture_output=True, text=True)
    assert (ended.returncode, ended.stderr) == (1, "two pools have the name main\n")


@pytest.mark.parametrize(
    ("expired_ago", "alerts"),
    [("-1 day", []), ("10 minutes", []), ("2 hours", ["IdempotencyCleanupBehind"])],
)
def test_cleanup_fires_only_if_it_is_behind(
    conninfo: str, port: str, tmp_path: Path, expired_ago: str, alerts: list[str]
) -> None:
    play(conninfo, "replay_and_reuse")
    psql(
        conninfo,
        "UPDATE idempotency.idempotency_keys SET created_at = now() - interval '1 day',"
        f" expires_at = now() - interval '{expired_ago}'",
    )
    expect_alerts([export(port, tmp_path)] * 20, *alerts, folder=tmp_path)

    psql(conninfo, "CALL idempotency.idempotency_cleanup()")
    expect_alerts([export(port, tmp_path)] * 20, folder=tmp_path)


def test_exporter_that_repeats_an_old_result_fires(tmp_path: Path) -> None:
    expect_alerts([{CLEANED_UNTIL: 0}] * 90, "IdempotencyCleanupBehind", folder=tmp_path)


def test_missing_exporter_fires(tmp_path: Path) -> None:
    expect_alerts([{"up": 1}] * 90, "IdempotencyCleanupNotMeasured", folder=tmp_path)
