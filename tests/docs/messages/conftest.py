"""Runs each test with each consumer in CONSUMERS, as the role shop_app on a stock server.

The extension is in the schema public, and the SQL-only installation is outside of the search path.
"""

from __future__ import annotations

import functools
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

import manual
import psycopg
import pytest
import redis
from consumers import Consumer, build
from harness import wait_until
from stock_server import ROOT, SUPERUSER, Shop, stock_server

VARIANTS = os.environ.get("CONSUMERS", "sql,cpp").split(",")
INSTALLATIONS = {
    "extension": (SUPERUSER, manual.example("setup-extension")),
    "portable": ("shop_owner", manual.example("setup-sql-only")),
}


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "library: what the functions add to the two SQL calls")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "variant" in metafunc.fixturenames:
        needs_library = metafunc.definition.get_closest_marker("library")
        variants = [name for name in VARIANTS if name != "sql" or not needs_library]
        metafunc.parametrize("variant", variants)


@pytest.fixture(scope="session")
def command_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], list[str]]:
    return functools.cache(functools.partial(build, folder=tmp_path_factory.mktemp("build")))


@pytest.fixture(scope="session", params=INSTALLATIONS)
def shop(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Shop]:
    with stock_server() as server:
        shop = Shop(server, tmp_path_factory.mktemp("shop"))
        shop.create_database()
        owner, command = INSTALLATIONS[request.param]
        shop.shell(owner, command)
        shop.sql(owner, manual.example("setup-search-path") + manual.example("row-level-security"))
        yield shop


@pytest.fixture(scope="session")
def consumer_of(
    shop: Shop, command_of: Callable[[str], list[str]]
) -> Iterator[Callable[..., Consumer]]:
    """The tests share their processes, because Java is slow to start."""
    running: dict[tuple[str, int, str], Consumer] = {}

    def find(variant: str, number: int = 1, database: str = "shop") -> Consumer:
        key = variant, number, database
        if key not in running:
            own = {"PYTHONPATH": f"{ROOT}/tests/support", "PGDATABASE": database}
            running[key] = Consumer(command_of(variant), shop.environment("shop_app") | own)
        return running[key]

    yield find
    for consumer in running.values():
        consumer.stop()


@pytest.fixture
def database(shop: Shop, variant: str) -> Iterator[psycopg.Connection[Any]]:
    """A superuser's session. Only the consumer in SQL finds a principal."""
    with shop.connect(SUPERUSER) as session:
        session.execute("SET search_path = public, idempotency")
        session.execute("SET lock_timeout = '1min'")  # a failed test can leave its transaction open
        session.execute("ALTER TABLE idempotency_keys DISABLE ROW LEVEL SECURITY")
        session.execute("DELETE FROM orders; DELETE FROM principals")
        if variant == "sql":
            session.execute(manual.example("messages-principal"))
        yield session


@pytest.fixture
def first(consumer_of: Callable[..., Consumer], variant: str, database: object) -> Consumer:
    return consumer_of(variant, 1)


@pytest.fixture
def second(consumer_of: Callable[..., Consumer], variant: str, database: object) -> Consumer:
    return consumer_of(variant, 2)


@pytest.fixture
def queue() -> Iterator[redis.Redis]:
    with tempfile.TemporaryDirectory() as folder:
        # With its own title, Redis would overwrite the mark by which supervise.sh finds it.
        options = ["--port", "0", "--unixsocket", "redis", "--save", "", "--set-proc-title", "no"]
        with subprocess.Popen(["redis-server", *options], cwd=folder) as server:
            client = redis.Redis(unix_socket_path=f"{folder}/redis")
            wait_until(lambda: server.poll() is not None or is_ready(client), "Redis answers")
            assert server.poll() is None
            yield client
            server.kill()


def is_ready(client: redis.Redis) -> bool:
    try:
        return bool(client.ping())
    except redis.ConnectionError:
        return False
