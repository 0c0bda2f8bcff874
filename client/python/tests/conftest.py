"""Starts a server for the tests, and gives each test a service of its own.

Build the extension first: make -C extension. Then: python3 -m pytest client/python/tests
"""
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from database import DATABASE, sql
from services import SERVICES

ROOT = pathlib.Path(__file__).resolve().parents[3]
CLUSTER = ROOT / "tests/support/cluster.sh"


def run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


@pytest.fixture(scope="session")
def server():
    folder = tempfile.mkdtemp()
    os.chmod(folder, 0o755)  # the server may run as another user
    host = f"{folder}/c"
    try:
        run(CLUSTER, "start", host)
        with pytest.MonkeyPatch.context() as patch:
            environment = {"HOST": host, "PORT": "5432", "USER": "postgres", "DATABASE": DATABASE}
            for name, value in environment.items():
                patch.setenv(f"PG{name}", value)
            sql(f"CREATE DATABASE {DATABASE}", database="postgres")
            run(ROOT / "migrations/migrate", "up", f"dbname={DATABASE}")
            sql("CREATE TABLE effects (name text UNIQUE)")
            yield
    finally:
        if os.path.exists(host):
            run(CLUSTER, "stop", host)
        shutil.rmtree(folder)


@pytest.fixture(autouse=True)
def empty_tables(server):
    sql("DELETE FROM effects; DELETE FROM idempotency_keys")


@pytest.fixture
def start():
    """Starts a service of a kind, with options."""
    started = []

    def start_service(kind, **options):
        started.append(SERVICES[kind](**options))
        return started[-1]

    yield start_service
    for service in started:
        service.stop()


@pytest.fixture(params=SERVICES)
def kind(request):
    return request.param


@pytest.fixture
def service(start, kind):
    return start(kind)


@pytest.fixture(params=[True, False], ids=["key", "no key"])
def keyed(request):
    return request.param


def pytest_terminal_summary(terminalreporter):
    """tests/run.sh counts such lines."""
    if "TEST_SUITE" in os.environ:
        for outcome, verdict in ("passed", "ok"), ("failed", "not ok"), ("error", "not ok"):
            for report in terminalreporter.stats.get(outcome, []):
                terminalreporter.write_line(f"{verdict} {report.nodeid}")
