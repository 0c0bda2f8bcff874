"""Sessions that take the extension's shortcut or do not, and that know which way they have gone."""

from __future__ import annotations

import contextlib
import json
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg

ROOT = Path(__file__).parents[2]
PRINCIPAL = uuid.UUID(int=1)
REPORT = "pg_idempotency has taken the shortcut for a "
EVERYTHING = {"claim", "mark", "completion"}

Rows = list[tuple[Any, ...]]


def run(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


class Session:
    def __init__(self, conninfo: str) -> None:
        self.connection = psycopg.connect(conninfo, autocommit=True, prepare_threshold=None)
        self.shortcuts: list[str] = []  # what it has taken the shortcut for
        self.connection.add_notice_handler(self._note)
        self.rows("SET client_min_messages = debug1")

    def _note(self, notice: psycopg.errors.Diagnostic) -> None:
        if (message := notice.message_primary or "").startswith(REPORT):
            self.shortcuts.append(message.removeprefix(REPORT))

    def rows(self, sql: str, *values: object) -> Rows:
        cursor = self.connection.execute(sql.encode(), values or None)
        return cursor.fetchall() if cursor.description is not None else []

    def outcome(self, sql: str, *values: object) -> Rows | str:
        """The rows, or the error."""
        try:
            return self.rows(sql, *values)
        except psycopg.Error as error:
            return f"{error.sqlstate} {error.diag.message_primary}"


def request_of(principal: uuid.UUID, key: uuid.UUID, **members: object) -> str:
    """The argument of idempotency_open."""
    facts = {"user": principal, "key": key, "key_format": "uuid", "create_principal": False}
    return json.dumps({**facts, "action": "a", "fingerprint": "ab" * 32, **members}, default=str)


class Database:
    """It has the extension, the table effects and PRINCIPAL."""

    def __init__(self, server: Server, name: str) -> None:
        self.name = name
        self.conninfo = f"{server.conninfo} dbname={name}"
        self._audit_module = server.audit_module
        self.sessions: list[Session] = []

    def connect(self, role: str = "service", audited: bool = False) -> Session:
        """An audited session never takes the shortcut."""
        session = Session(self.conninfo)
        self.sessions.append(session)
        if audited:
            session.rows(f"LOAD '{self._audit_module}'")
        session.rows(f"SET ROLE {role}")
        return session


class Server:
    def __init__(self, folder: str, audit_module: str) -> None:
        self.folder = folder
        self.conninfo = f"host={folder} port=5432 user=postgres"
        self.audit_module = audit_module
        self.administer("CREATE ROLE service LOGIN", "CREATE DATABASE model")
        run("migrations/migrate", "up", f"{self.conninfo} dbname=model")
        with psycopg.connect(self.conninfo, dbname="model") as model:
            model.execute(f"""
                SELECT idempotency_grant('service');
                INSERT INTO principals VALUES ('{PRINCIPAL}');
                CREATE TABLE effects (principal_id uuid, key uuid);
                GRANT ALL ON effects, principals TO service""".encode())

    def administer(self, *statements: str) -> None:
        with psycopg.connect(self.conninfo, dbname="postgres", autocommit=True) as connection:
            for statement in statements:
                connection.execute(statement.encode())

    @contextlib.contextmanager
    def new_database(self) -> Iterator[Database]:
        database = Database(self, f"shop_{uuid.uuid4().hex}")
        self.administer(f"CREATE DATABASE {database.name} TEMPLATE model")
        try:
            yield database
        finally:
            for session in database.sessions:
                session.connection.close()
            self.administer(f"DROP DATABASE {database.name} (FORCE)")
