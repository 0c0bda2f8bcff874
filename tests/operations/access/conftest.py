"""One server for all tests here. Roles belong to the server, so each test drops its own."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from harness import running_cluster
from shops import Server, run


@pytest.fixture(scope="session")
def conninfo() -> Iterator[str]:
    with running_cluster() as cluster:
        run("tests/support/release.sh", "offer", cluster.folder)
        yield cluster.conninfo


@pytest.fixture
def server(conninfo: str) -> Iterator[Server]:
    server = Server(conninfo)
    yield server
    server.empty()
