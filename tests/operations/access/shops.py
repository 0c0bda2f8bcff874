"""A server with databases of ordinary owners, the ways to install, and what a role can do there."""

from __future__ import annotations

import subprocess
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg

ROOT = Path(__file__).parents[3]
Session = psycopg.Connection[Any]

REQUEST = """
    SELECT next, claim::text
    FROM idempotency_open(jsonb_build_object('user', %s::text, 'key', %s::text,
      'key_format', 'text', 'action', 'a', 'fingerprint', repeat('ab', 32)))"""
# The owner and the privileges of each object, but not who has granted them.
STATE = """
    SELECT name, owner::regrole::text, ARRAY(
      SELECT grantee::regrole || ' ' || privilege_type FROM aclexplode(acl) ORDER BY 1)
    FROM (
      SELECT oid::regclass::text, relowner, coalesce(relacl, acldefault('r', relowner))
      FROM pg_class
      WHERE relkind IN ('r', 'p', 'v') AND relname ~ '^(idempotency_|principals)'
      UNION ALL
      SELECT oid::regprocedure::text, proowner, coalesce(proacl, acldefault('f', proowner))
      FROM pg_proc
      WHERE proname ~ '^idempotency_') AS object (name, owner, acl)
    ORDER BY name"""


def run(*command: str, stdin: str = "", status: int = 0) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(command, cwd=ROOT, input=stdin, capture_output=True, text=True)
    assert done.returncode == status, done.stdout + done.stderr
    return done


def request(session: Session, user: str, key: str) -> str:
    """Handles a request as a library does, and returns commit, or send for a replay."""
    while True:
        with session.transaction():
            step, claim = session.execute(REQUEST, [user, key]).fetchall()[0]
            if step == "run":
                close = "SELECT next FROM idempotency_close(%s, '{\"status\": 204}')"
                return str(session.execute(close, [claim]).fetchall()[0][0])
        if step != "commit_and_again":
            return str(step)


class Shop:
    """A database. Its owner is called NAME_owner, and the login of its service NAME_app."""

    def __init__(self, server: Server, name: str) -> None:
        self.server = server
        self.name = name
        self.owner = f"{name}_owner"
        self.app = f"{name}_app"

    def conninfo(self, user: str = "postgres") -> str:
        return f"{self.server.conninfo} dbname={self.name} user={user}"

    def connect(self, user: str = "postgres") -> Session:
        path = "-c search_path=public,idempotency"
        return psycopg.connect(self.conninfo(user), autocommit=True, options=path)

    def sql(self, statements: str, user: str = "postgres") -> list[Any]:
        with self.connect(user) as session:
            cursor = session.execute(statements)
            return cursor.fetchall() if cursor.description else []

    def value(self, query: str, user: str = "postgres") -> Any:
        return self.sql(query, user)[0][0]

    def psql(self, script: str, user: str = "postgres", status: int = 0) -> str:
        """Returns the notices and the errors."""
        command = ["psql", "-Xq", "--set=ON_ERROR_STOP=1", "--file=-", self.conninfo(user)]
        return run(*command, stdin=script, status=status).stderr

    def migrate(self, verb: str, *arguments: str, user: str = "postgres", status: int = 0) -> str:
        done = run("migrations/migrate", verb, self.conninfo(user), *arguments, status=status)
        return done.stdout + done.stderr

    def install_release(
        self, installation: str, user: str = "postgres", version: str = "1.11"
    ) -> None:
        self.psql(run("tests/support/release.sh", installation, version).stdout, user)

    def grant(self, role: str, purpose: str = "service", user: str = "postgres") -> None:
        self.sql(f"SELECT idempotency_grant('{role}', '{purpose}')", user)

    def serves(self, role: str) -> bool:
        """Whether a request of a new user works, and its retry gets the response."""
        user = uuid.uuid4().hex
        with self.connect(role) as session:
            try:
                return [request(session, user, "a") for _ in "12"] == ["commit", "send"]
            except psycopg.errors.InsufficientPrivilege:
                return False

    def may(self, role: str, statement: str) -> bool:
        try:
            self.sql(statement, role)
        except psycopg.errors.InsufficientPrivilege:
            return False
        return True

    def reads(self, role: str) -> bool:
        return self.may(role, "SELECT response_body FROM idempotency_keys")

    def dumps(self, role: str) -> bool:
        command = ["pg_dump", self.conninfo(role)]
        return subprocess.run(command, capture_output=True).returncode == 0

    def state(self) -> list[Any]:
        return self.sql(STATE)

    def of_superusers(self) -> list[str]:
        """Our tables, and the routines that run as their owner, if a superuser owns them."""
        query = """
            SELECT relname FROM pg_class WHERE relowner = 'postgres'::regrole
            AND relkind IN ('r', 'p') AND relname ~ '^(idempotency_|principals)'
            UNION ALL
            SELECT proname FROM pg_proc WHERE proowner = 'postgres'::regrole
            AND prosecdef AND proname ~ '^idempotency_'"""
        return [name for name, in self.sql(query)]


class Server:
    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo
        self.sql = Shop(self, "postgres").sql

    def shop(self, name: str = "shop", template: str = "template1") -> Shop:
        shop = Shop(self, name)
        self.sql(f"CREATE ROLE {shop.owner} LOGIN; CREATE ROLE {shop.app} LOGIN")
        self.sql(f"CREATE DATABASE {name} OWNER {shop.owner} TEMPLATE {template}")
        return shop

    def empty(self) -> None:
        for (name,) in self.sql("SELECT datname FROM pg_database WHERE oid >= 16384"):
            self.sql(f"DROP DATABASE {name} (FORCE)")
        roles = self.sql("SELECT oid::regrole::text FROM pg_roles WHERE oid >= 16384")
        if roles:
            self.sql(f"DROP ROLE {', '.join(name for name, in roles)}")


def by_goose(shop: Shop) -> None:
    """goose runs the first section of each file."""
    for path in sorted(ROOT.glob("migrations/*.sql")):
        shop.psql(path.read_text().partition("-- +goose Down")[0])


Way = Callable[[Shop], object]
EXTENSION_WAYS: dict[str, Way] = {
    "migrate": lambda shop: shop.migrate("up"),
    "setup": lambda shop: shop.migrate(
        "setup", "--schema=public", "--no-job", "--service", shop.app
    ),
    "create": lambda shop: shop.psql(
        "CREATE EXTENSION pg_idempotency; SELECT idempotency_install()"
    ),
    "goose": by_goose,
}
SQL_ONLY_WAYS: dict[str, Way] = {
    "portable": lambda shop: shop.migrate("portable"),
    "schema.sql": lambda shop: shop.psql(run("migrations/migrate", "script").stdout),
}
WAYS = EXTENSION_WAYS | SQL_ONLY_WAYS
