"""The servers of the set-up's tests. A new server is expensive, so tests share one and empty it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from setup_command import admin, application, load_pg_cron, password_file
from stock_server import Server, Shop, stock_server


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    """It has not loaded pg_cron."""
    with stock_server() as started:
        yield started


@pytest.fixture(scope="module")
def cron_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Its pg_cron starts no job, so that jobs.py can run them without waiting for the minute."""
    with stock_server() as started:
        shop = Shop(started, tmp_path_factory.mktemp("shop"))
        load_pg_cron(shop, "cron.max_running_jobs 0", "ssl off")  # a test logs in many times
        yield started


@pytest.fixture
def shop(cron_server: Server, tmp_path: Path) -> Iterator[Shop]:
    """An application on the server with pg_cron."""
    reader = Shop(cron_server, tmp_path)
    application(reader, "shop")
    yield reader
    admin(reader, "DROP EXTENSION IF EXISTS pg_cron; ALTER DATABASE postgres RESET ALL")
    password_file(reader).unlink(missing_ok=True)
