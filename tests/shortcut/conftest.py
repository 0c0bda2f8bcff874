"""The server of these tests. CLUSTER names the folder of a running one with wal_level = logical."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator

import pytest
from harness import running_cluster
from sessions import Database, Server, run


@pytest.fixture(scope="session")
def audit_module() -> Iterator[str]:
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)  # for the server's user
        yield run("tests/support/module.sh", "tests/support/audit_hook.cpp", folder)


@pytest.fixture(scope="session")
def server(audit_module: str) -> Iterator[Server]:
    if folder := os.environ.get("CLUSTER"):
        yield Server(folder, audit_module)
        return
    with running_cluster("wal_level=logical", "autovacuum=off") as cluster:
        yield Server(cluster.folder, audit_module)


@pytest.fixture
def database(server: Server) -> Iterator[Database]:
    with server.new_database() as new:
        yield new
