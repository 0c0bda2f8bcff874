"""Builds the header Script, which tells the handler of the service what to do.

Headers are not part of the fingerprint, so a rule can make the first request fail and its retry
succeed. A script is a JSON object that always has all of these members:

    {"actions": [{"do": "query", "text": "SELECT 'A'::text", "actions": []}],
     "status": 201, "headers": [["Content-Type", "application/json"]], "body": null}

The handler begins with an empty list of results, which are strings, and does the actions in order.
It catches no error, except where this list says so. A feature in brackets is one that the action
needs.

- sql: Runs the statement text, which has no parameters.
- query: Does the same, and adds the only value of its only row to the results.
- throw: Throws an exception of its own.
- take: Adds the value of a member of the request's JSON to the results. text has the name of that
  member. If the framework has parsed the body, it also deletes the member there, which a second
  attempt must not notice. [second_attempt]
- catch: Runs the statement text, and catches its error. [catch]
- wrap: Runs the statement text. If that fails, it throws an exception of its own with the error as
  its cause. [causes]
- commit: Does the inner actions in a transaction of its own, in the usual way of the framework, and
  commits that. [transactions]
- rollback: Does the same, but rolls it back. [transactions]
- hook: Adds a hook, which runs the statement text on a connection from the pool. [hooks]
- key: Adds the derived key for the purpose text to the results. [derived_keys]
- step: Does the inner actions in the step text. The step returns their results as an array, and the
  handler adds them to its own. [steps]
- ignore: Does the inner actions, and catches any exception. [steps or own_commits]
- mark: Calls mark_effect(). [own_commits]
- beside: Runs the statement text on the pool and waits for it, although a transaction of the
  handler is open. [side_work]
- later: Does the inner actions in a thread or task of this request, after the response has been
  sent. [late_work]
- sleep: Waits for text milliseconds, without using the database. [idle_timeout]
- redirect: Throws what the framework turns into a 303 with the Location text. [thrown_redirects]
- refuse: Throws what the framework turns into a response with the status text, which is 429.
  [thrown_errors]

Then the handler responds with status and headers, in which a name can occur twice. body has the
bytes in hexadecimal. If it is null, the body is the results as a JSON array. Each character of a
header's value stands for one byte, as in Latin-1, and a header can be Content-Length.

If a handler can learn that its client has hung up, as through request.signal or the socket, it
checks that before each action, and throws if so. A library has to keep a keyed handler running, and
this shows whether it does.

On /own, /own_ignore, /own_secret and /any/own, the handler uses the pool as any application does. A
statement outside of commit and rollback commits by itself, and those two are real transactions. A
request without a key runs that handler too, because the program compares the two.
"""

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
