"""A database with either installation, of this version or of 1.11, and requests against it."""

from __future__ import annotations

import contextlib
import json
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
from harness import running_cluster

ROOT = Path(__file__).parents[2]
RELEASE = "tests/support/release.sh"
INSTALLATIONS = ["extension", "portable"]
Session = psycopg.Connection[Any]


def run(*command: str | Path, stdin: bytes = b"") -> bytes:
    return subprocess.run(command, cwd=ROOT, input=stdin, stdout=subprocess.PIPE, check=True).stdout


def value(session: Session, statement: str, *parameters: object) -> Any:
    return session.execute(statement, parameters or None).fetchall()[0][0]


@contextlib.contextmanager
def server_with_releases(*settings: str) -> Iterator[str]:
    with running_cluster(*settings) as cluster:
        run(RELEASE, "offer", cluster.folder)
        yield cluster.conninfo


class Shop:
    """It belongs to a role of the same name, which is no superuser."""

    def __init__(self, server: str, template: str = "template1") -> None:
        self.server = server
        self.name = f"shop_{uuid.uuid4().hex}"
        with psycopg.connect(server, autocommit=True) as session:
            session.execute(f"CREATE ROLE {self.name} LOGIN")
            session.execute(f"CREATE DATABASE {self.name} OWNER {self.name} TEMPLATE {template}")

    def conninfo(self, user: str = "postgres") -> str:
        return f"{self.server} dbname={self.name} user={user}"

    def connect(self, user: str = "postgres", options: str = "") -> Session:
        return psycopg.connect(self.conninfo(user), autocommit=True, options=options)

    def sql(self, statement: str, *parameters: object, user: str = "postgres") -> Any:
        """Runs in a new session, and returns the first value, if there is one."""
        with self.connect(user) as session:
            cursor = session.execute(statement, parameters or None)
            row = cursor.fetchone() if cursor.description else None
        return row[0] if row else None

    def migrate(self, command: str, *folder: str, user: str = "postgres") -> None:
        run("migrations/migrate", command, self.conninfo(user), *folder)

    def install_1_11(self, installation: str, user: str = "postgres") -> None:
        if installation == "portable":
            script = run(RELEASE, "portable", "1.11")
            run("psql", "-Xq", "--set=ON_ERROR_STOP=1", self.conninfo(user), stdin=script)
        else:
            self.sql("CREATE EXTENSION pg_idempotency VERSION '1.11'; SELECT idempotency_install()")

    def configure(self, name: str, setting: str | None, user: str = "postgres") -> None:
        self.sql("SELECT idempotency_configure(%s, %s)", name, setting, user=user)

    def open(self, key: str, **more: object) -> tuple[str, Any]:
        """Claims a key with own commits. Returns the claim, or the code of the refusal."""
        request = {"user": "ann", "key": key, "action": "order", "fingerprint": "ab" * 32}
        with self.connect() as session:
            [(step, body, claim)] = session.execute(
                "SELECT next, body, claim FROM idempotency_open(%s)",
                [json.dumps({**request, "attempt": str(uuid.uuid4()), **more})],
            ).fetchall()
        if step == "commit_and_again":
            return self.open(key, **more)
        return step, claim or json.loads(body).get("code")

    def mark(self, claim: dict[str, str]) -> None:
        names = "principal_id", "key", "attempt"
        self.sql("SELECT idempotency_mark(%s, %s, %s, true)", *(claim[name] for name in names))

    def close(self, claim: dict[str, str], status: int, **more: object) -> None:
        response = json.dumps({"status": status, **more})
        self.sql("SELECT idempotency_close(%s, %s, '{}')", json.dumps(claim), response)
