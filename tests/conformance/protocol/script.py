"""Builds the header Script, which tells the handler of the service what to do. See README.md."""

import json
from collections.abc import Sequence
from typing import Any

Action = dict[str, Any]
Headers = Sequence[tuple[str, str]]

JSON = [("Content-Type", "application/json")]
HTML = [("Content-Type", "text/html; charset=utf-8")]
ALWAYS = 1000


def script(
    *actions: Action,
    status: int = 201,
    headers: Headers = JSON,
    body: bytes | None = None,
) -> str:
    return json.dumps(
        {
            "actions": actions,
            "status": status,
            "headers": headers,
            "body": None if body is None else body.hex(),
        }
    )


def action(do: str, text: str = "", *actions: Action) -> Action:
    return {"do": do, "text": text, "actions": actions}


def quote(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def sql(statement: str) -> Action:
    return action("sql", statement)


def insert(name: str) -> str:
    return f"INSERT INTO conformance.effects VALUES ({quote(name)})"


def write(name: str = "order") -> Action:
    return sql(insert(name))


def hook(name: str = "hook") -> Action:
    return action("hook", insert(name))


def step(name: str, *actions: Action) -> Action:
    return action("step", name, *actions)


def commit(*actions: Action) -> Action:
    return action("commit", "", *actions)


def rollback(*actions: Action) -> Action:
    return action("rollback", "", *actions)


def later(*actions: Action) -> Action:
    return action("later", "", *actions)


def at_commit(statement: str) -> Action:
    return sql(f"INSERT INTO conformance.at_commit VALUES ({quote(statement)})")


def failure(sqlstate: str, message: str = "planned") -> str:
    return f"DO $$ BEGIN RAISE {quote(message)} USING ERRCODE = {quote(sqlstate)}; END $$"


def notice(text: bytes) -> str:
    return f"DO $$ BEGIN RAISE INFO {quote(text.decode())}; END $$"


def in_attempts(times: int, statement: str) -> str:
    """Returns SQL that counts an attempt, and runs the statement in the first ones."""
    return f"SELECT conformance.attempt({times}, {quote(statement)})"


WAIT_AT_GATE = "SELECT conformance.gate()"
KILL_SESSION = "SELECT pg_terminate_backend(pg_backend_pid())"
# Only the real COMMIT fills a held cursor. A library runs a deferred trigger earlier.
KILL_AT_COMMIT = f"DECLARE held CURSOR WITH HOLD FOR {KILL_SESSION}, pg_sleep(60)"

COUNT = sql(in_attempts(0, ""))
GATE = sql(WAIT_AT_GATE)
RANDOM = action("query", "SELECT gen_random_uuid()::text")
THROW = action("throw")
READ_ONLY = sql("SET TRANSACTION READ ONLY")
AS_VISITOR = sql("SET LOCAL ROLE conformance_visitor")
NOTE_ROLE = sql("""INSERT INTO conformance.effects VALUES (
         CASE current_user WHEN 'conformance_visitor' THEN 'visitor' ELSE 'service' END)""")
# Its row says whether the search_path has been set to the schema conformance.
# Citus 13.2 fails on the shorter form, CASE value WHEN.
NOTE_PATH = sql("""INSERT INTO conformance.effects VALUES (
         CASE WHEN current_setting('search_path') = 'conformance' THEN 'local' ELSE 'usual' END)""")
# Each run of this handler has an effect, and a response of its own.
ORDER = script(COUNT, write(), RANDOM)
