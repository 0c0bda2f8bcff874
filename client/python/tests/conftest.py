"""Starts a server for the tests, and gives each test a service of its own.

Build the extension first: make -C extension. Then, in the folder of the package:

    pytest                                              runs all tests
    pytest tests/test_log.py -k anonymous_key           runs the tests with that in their name
    INSTALLATION=portable pytest                             uses the SQL-only installation
"""
import functools
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from database import DATABASE, sql
from django.db import connection
from random_handlers.judge import tally
from services import SERVICES

ROOT = pathlib.Path(__file__).resolve().parents[3]
CLUSTER = ROOT / "tests/support/cluster.sh"
INSTALLATION = os.environ.get("INSTALLATION", "extension")
MIGRATE = {"extension": "up", "portable": "portable"}


def pytest_configure():
    if INSTALLATION not in MIGRATE:
        raise pytest.UsageError(f"INSTALLATION is extension or portable, not {INSTALLATION!r}")


def pytest_terminal_summary(terminalreporter):
    if not tally:
        return
    silent = sum(count for verdict, count in tally.items() if verdict.startswith("silent"))
    verdicts = [f"{count} {verdict}" for verdict, count in tally.most_common()]
    lines = [f"{sum(tally.values())} programs, {silent} silent differences", *verdicts]
    terminalreporter.write_line("random handlers: " + "\n  ".join(lines))


def run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


@functools.lru_cache(maxsize=None)
def create_database(name, effects):
    sql(f"CREATE DATABASE {name}", database="postgres")
    run(ROOT / "migrations/migrate", MIGRATE[INSTALLATION], f"dbname={name}")
    sql(f"CREATE TABLE effects ({effects})", database=name)
    extensions = sql("SELECT extname FROM pg_extension", database=name)
    assert ("pg_idempotency" in extensions) == (INSTALLATION == "extension")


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
            create_database(DATABASE, effects="name text UNIQUE")
            yield
    finally:
        if os.path.exists(host):
            run(CLUSTER, "stop", host)
        shutil.rmtree(folder)


@pytest.fixture(scope="module")
def own_database(server, request):
    """For a file that has its own applications, tables or settings. Its effects can be equal."""
    name = request.module.__name__
    create_database(name, effects="name text")
    connection.close()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PGDATABASE", name)
        patch.setitem(connection.settings_dict, "NAME", name)
        yield
    connection.close()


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


@pytest.fixture
def server_log():
    """Returns a function that reads the statements of new connections, with their parameters."""
    log = pathlib.Path(os.environ["PGHOST"], "log")
    start = log.stat().st_size
    sql(f"ALTER DATABASE {DATABASE} SET log_statement = 'all'")
    yield lambda: log.read_bytes()[start:].decode()
    sql(f"ALTER DATABASE {DATABASE} RESET log_statement")
