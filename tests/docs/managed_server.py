"""A database as on a managed server, and the Flask service on it, for production_test.py."""

from __future__ import annotations

import http.client
import json
import os
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

import psycopg

ROOT = Path(__file__).resolve().parents[2]
FLASK_SHOP = ROOT / "tests/docs/flask_shop"
Rows = list[tuple[Any, ...]]


class Shop:
    """The database shop, and a folder for the application. Each call names its role."""

    def __init__(self, host: str, folder: Path, first_statement: str) -> None:
        self.host = host
        self.folder = folder
        self._first_statement = first_statement

    def reset_server(self) -> None:
        """Leaves what a provider gives to a customer. Nothing else connects as a superuser."""
        with psycopg.connect(host=self.host, user="postgres", autocommit=True) as session:
            databases = "SELECT datname FROM pg_database WHERE datname !~ '^(template|postgres)'"
            for (name,) in session.execute(databases).fetchall():
                session.execute(f"DROP DATABASE {name} WITH (FORCE)")
            roles = "SELECT rolname FROM pg_roles WHERE rolname !~ '^(pg_|postgres$)'"
            for (name,) in session.execute(f"{roles} ORDER BY oid DESC").fetchall():
                session.execute(f"DROP ROLE {name}")
            session.execute("CREATE ROLE admin LOGIN CREATEROLE")
            session.execute("CREATE ROLE migrations LOGIN CREATEDB; CREATE ROLE app LOGIN")
            session.execute("CREATE DATABASE shop OWNER migrations")

    def sql(self, role: str, statements: str, autocommit: bool = True) -> Rows:
        with psycopg.connect(
            host=self.host, dbname="shop", user=role, autocommit=autocommit
        ) as session:
            session.execute(self._first_statement)
            cursor = session.execute(statements)
            return cursor.fetchall() if cursor.description else []

    def environment(self, role: str) -> dict[str, str]:
        return {
            **os.environ,
            "PGHOST": self.host,
            "PGPORT": "5432",
            "PGDATABASE": "shop",
            "PGUSER": role,
            "PYTHONPATH": f"{ROOT}/client/python:{self.folder}",
            "PYTHONDONTWRITEBYTECODE": "1",
            "GEM_HOME": f"{self.folder}/gems",
        }

    def shell(self, role: str, command: str, status: int = 0) -> str:
        """Returns all output. Fails the test unless the command ends with this status."""
        ended = subprocess.run(
            ["bash", "-eo", "pipefail", "-c", command],
            cwd=self.folder,
            env=self.environment(role),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        assert ended.returncode == status, ended.stdout
        return ended.stdout

    def write(self, path: str, text: str, mode: str = "w") -> None:
        with open(self.folder / path, mode) as file:
            file.write(text)


class Response(NamedTuple):
    status: int
    body: Any
    is_replay: bool


class Service:
    """A process of flask_shop/shop.py that connects as app."""

    def __init__(self, shop: Shop, last_rule: str) -> None:
        self.log = shop.folder / "service.log"
        with open(self.log, "a") as log:
            self._process = subprocess.Popen(
                ["/usr/bin/python3", FLASK_SHOP / "shop.py"],
                env={**shop.environment("app"), "LAST_RULE": last_rule},
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        self._port = int(self.next_line())

    def next_line(self) -> str:
        assert self._process.stdout is not None
        line: str = self._process.stdout.readline()
        assert line, self.log.read_text()
        return line.strip()

    def send(self, path: str, key: str, fault: str = "none") -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", self._port)
        connection.request("POST", path, headers={"Idempotency-Key": key, "X-Fault": fault})
        return connection

    def post(self, path: str, key: str, fault: str = "none") -> Response:
        response = self.send(path, key, fault).getresponse()
        body = response.read()
        return Response(
            response.status,
            json.loads(body) if "json" in response.getheader("Content-Type", "") else body,
            response.getheader("Idempotent-Replay") == "true",
        )

    def kill(self) -> list[str]:
        """Returns the lines that nobody has read yet."""
        if self._process.returncode is not None:
            return []
        self._process.kill()
        output: str = self._process.communicate()[0]
        return output.splitlines()
