"""The servers of the set-up's tests. A new server is expensive, so tests share one and empty it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from manual import example
from stock_server import SUPERUSER, Server, Shop, stock_server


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
        shop.shell(SUPERUSER, "sudo pg_conftool set cron.max_running_jobs 0")
        shop.shell(SUPERUSER, "sudo pg_conftool set ssl off")  # a test logs in many times
        shop.shell(SUPERUSER, example("setup-cron-load"))
        yield started
