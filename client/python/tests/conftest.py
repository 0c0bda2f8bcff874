"""Starts a server for the tests, and gives each test a service of its own.

Build the extension first: make -C extension. Then, in the folder of the package:

    pytest                                      runs each test with Django and one other framework
    COMBINATIONS=all pytest                     runs each test with all of its frameworks
    pytest tests/test_log.py -k anonymous_key   runs the tests that you name, with all frameworks
    INSTALLATION=portable pytest                uses the SQL-only installation
"""

import collections
import contextlib
import functools
import gc
import logging
import os
import pathlib
import subprocess
import tempfile
import zlib
from collections.abc import Iterator

import pytest
from database import DATABASE, sql
from django.db import connection, connections
from harness import running_cluster
from proxy import Proxy
from random_handlers.judge import tally
from services import PATIENCE, SERVICES

ROOT = pathlib.Path(__file__).resolve().parents[3]
INSTALLATION = os.environ.get("INSTALLATION", "extension")
MIGRATE = {"extension": "up", "portable": "portable"}
# The frameworks of one family share the code that runs a transaction.
FAMILIES = {
    "django": "Django",
    "django-asgi": "Django",
    "flask": "SQLAlchemy",
    "fastapi": "SQLAlchemy",
    "fastapi-async": "SQLAlchemy",
}


def pytest_configure(config):
    config.addinivalue_line("markers", "all_frameworks: the default run leaves none of them out")
    if INSTALLATION not in MIGRATE:
        raise pytest.UsageError(f"INSTALLATION is extension or portable, not {INSTALLATION!r}")


def pytest_collection_modifyitems(config, items):
    """Keeps one framework of each family for each case of a test."""
    if wants_all_combinations(config):
        return
    left_out = set()
    for test, cases in cases_by_test(items).items():
        # The frameworks take turns. The choice does not change when you add another test.
        for turn, alternatives in enumerate(cases.values(), zlib.crc32(test.encode())):
            chosen = alternatives[turn % len(alternatives)]
            left_out.update(item for item in alternatives if item is not chosen)
    config.hook.pytest_deselected(items=[item for item in items if item in left_out])
    items[:] = [item for item in items if item not in left_out]


def wants_all_combinations(config):
    names_tests = config.option.keyword or not all(map(os.path.isdir, config.args))
    return names_tests or os.environ.get("COMBINATIONS") == "all"


def cases_by_test(items):
    """A case is a list of items that differ only in their framework, within one family."""
    tests = collections.defaultdict(lambda: collections.defaultdict(list))
    for item in items:
        if not hasattr(item, "callspec") or item.get_closest_marker("all_frameworks"):
            continue
        values = item.callspec.params.values()
        framework = next(filter(is_framework, values), None)
        if framework is None:
            continue
        name = item.nodeid.partition("[")[0].replace("client/python/", "")
        test = f"{name} {FAMILIES[framework]}"
        others = tuple(id(value) for value in values if value is not framework)
        tests[test][others].append(item)
    return tests


def is_framework(value):
    return isinstance(value, str) and value in FAMILIES


def pytest_collection_finish():
    gc.freeze()  # or each full collection walks through all the frameworks that we have imported


def pytest_terminal_summary(terminalreporter):
    if not tally:
        return
    silent = sum(count for verdict, count in tally.items() if verdict.startswith("silent"))
    verdicts = [f"{count} {verdict}" for verdict, count in tally.most_common()]
    lines = [f"{sum(tally.values())} programs, {silent} silent differences", *verdicts]
    terminalreporter.write_line("random handlers: " + "\n  ".join(lines))


def run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


@functools.cache
def template():
    """A copy of this database is much quicker than another installation."""
    sql("CREATE DATABASE installed", database="postgres")
    run(ROOT / "migrations/migrate", MIGRATE[INSTALLATION], "dbname=installed")
    return "installed"


@functools.cache
def create_database(name, effects):
    sql(f"CREATE DATABASE {name} TEMPLATE {template()}", database="postgres")
    sql(f"CREATE TABLE effects ({effects})", database=name)
    extensions = sql("SELECT extname FROM pg_extension", database=name)
    assert ("pg_idempotency" in extensions) == (INSTALLATION == "extension")


@pytest.fixture(scope="session")
def server():
    with running_cluster() as cluster, pytest.MonkeyPatch.context() as patch:
        libpq = {"HOST": cluster.folder, "PORT": "5432", "USER": "postgres", "DATABASE": DATABASE}
        for name, value in libpq.items():
            patch.setenv(f"PG{name}", value)
        create_database(DATABASE, effects="name text UNIQUE")
        yield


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


@pytest.fixture(autouse=True)
def no_warnings_of_the_start(monkeypatch):
    """They come once per process, so they would fail whichever test runs first."""
    filters = [lambda record: not record.getMessage().startswith("pg_idempotency runs ")]
    monkeypatch.setattr(logging.getLogger("pg_idempotency"), "filters", filters)


@pytest.fixture(autouse=True)
def failures_wait_for_their_close(monkeypatch: pytest.MonkeyPatch) -> None:
    """So a test can look at the key and the log after a 5xx, also on a slow machine."""
    monkeypatch.setattr("pg_idempotency._own_commits.exchange.FAILURE_SECONDS", PATIENCE)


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
    database = os.environ["PGDATABASE"]  # a file can have its own
    sql(f"ALTER DATABASE {database} SET log_statement = 'all'")
    yield lambda: log.read_bytes()[start:].decode()
    sql(f"ALTER DATABASE {database} RESET log_statement")


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    """Only new connections go through the proxy, so name this fixture before the service."""
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        with contextlib.closing(Proxy(os.environ["PGHOST"], 5432, folder=folder)) as proxy:
            connections.close_all()
            patch.setenv("PGHOST", folder)
            proxy.watch()
            yield proxy
        connections.close_all()
