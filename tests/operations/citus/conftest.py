"""Gives each test a database of its own on the cluster of run.sh,
whose ports are in CITUS_PORTS.
"""

from __future__ import annotations

import os
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

ROOT = Path(__file__).parents[3]
COORDINATOR, *WORKERS = map(int, os.environ.get("CITUS_PORTS", "0").split())
DOCTOR = ROOT / os.environ.get("BUILD", "build") / "idempotency-doctor"
MIGRATE = ROOT / "migrations/migrate"

Result = subprocess.CompletedProcess[str]


def run(*command: str | Path, stdin: str = "") -> Result:
    """Standard error is part of the result's stdout."""
    return subprocess.run(
        command, cwd=ROOT, input=stdin, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )


def succeeds(result: Result) -> str:
    assert result.returncode == 0, result.stdout
    return result.stdout


class Database:
    """It belongs to a role of the same name, which is no superuser.

    Citus comes with add_citus().
    """

    def __init__(self, name: str) -> None:
        self.name = name
        for port in COORDINATOR, *WORKERS:
            with self.connect(port, dbname="postgres") as server:
                server.execute(f"CREATE ROLE {name} LOGIN CREATEROLE")
                server.execute(f"CREATE DATABASE {name} OWNER {name}")
                server.execute(f"REVOKE CONNECT ON DATABASE {name} FROM PUBLIC")

    def drop(self) -> None:
        for port in COORDINATOR, *WORKERS:
            with self.connect(port, dbname="postgres") as server:
                server.execute(f"DROP DATABASE {self.name} WITH (FORCE)")

    def conninfo(self, user: str = "postgres", port: int = COORDINATOR) -> str:
        return f"host=127.0.0.1 port={port} user={user} dbname={self.name}"

    def connect(self, port: int = COORDINATOR, **options: Any) -> psycopg.Connection[Any]:
        return psycopg.connect(self.conninfo(port=port), autocommit=True, **options)

    def sql(self, statement: str, port: int = COORDINATOR) -> Any:
        """Returns the first value, if there is one."""
        with self.connect(port) as connection:
            cursor = connection.execute(statement)
            row = cursor.fetchone() if cursor.description else None
        return row[0] if row else None

    def add_citus(self) -> None:
        for port in COORDINATOR, *WORKERS:
            self.sql("CREATE EXTENSION citus", port)
        self.sql(f"SELECT citus_set_coordinator_host('127.0.0.1', {COORDINATOR})")
        for port in WORKERS:
            self.sql(f"SELECT citus_add_node('127.0.0.1', {port})")

    def distribute_orders(self) -> None:
        self.sql("CREATE TABLE orders (shop integer)")
        self.sql("SELECT create_distributed_table('orders', 'shop')")

    def migrate(self, command: str, *folder: str, user: str = "postgres") -> Result:
        return run(MIGRATE, command, self.conninfo(user), *folder)

    def run_script(self, file: str, user: str = "postgres") -> Result:
        return run("psql", "--no-psqlrc", "--quiet", self.conninfo(user), "--file", file)

    def doctor(self, *options: str) -> Result:
        skipped = ["--skip", "cleanup_job", "--skip", "durability"]
        return run(DOCTOR, "--conninfo", self.conninfo(), *skipped, *options)

    def follow_advice(self, report: Result) -> None:
        """Runs the commands for migrate that the doctor has printed."""
        for line in report.stdout.splitlines():
            if line.strip().startswith("$ "):
                _, _, command, _, *folder = line.split()
                folders = [f"migrations/{Path(path).name}" for path in folder]
                succeeds(self.migrate(command, *folders))


@pytest.fixture
def database() -> Iterator[Database]:
    made = Database(f"test_{uuid.uuid4().hex[:12]}")
    yield made
    made.drop()  # Citus takes one of the server's few background workers for each database


@pytest.fixture
def undistributed(database: Database) -> Database:
    """Has Citus and the extension, but not the migration for Citus."""
    database.add_citus()
    succeeds(database.migrate("up"))
    return database


@pytest.fixture
def distributed(undistributed: Database) -> Database:
    succeeds(undistributed.migrate("up", "migrations/citus"))
    return undistributed
