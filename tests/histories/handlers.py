"""The handlers of a history, as scripts for the services of tests/conformance/protocol."""

import json
import random
import uuid

from proxy import LOSE_REPLY
from script import Action, action, commit, failure, notice, script, sql, step

PRINCIPAL = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"
CONFLICT = "DO $$ BEGIN IF random() < 0.5 THEN RAISE serialization_failure; END IF; END $$"
GATE_LOCK = 4711  # holds a handler before its write
LAST_GATE_LOCK = 4712  # holds it after its write


def is_in_steps(key: str) -> bool:
    """All requests with a key go to the same route. A quarter of the keys belong to steps."""
    return key[-1] in "0123"


def script_for(key: str, behaviour: str, in_steps: bool) -> str:
    """Each handler keeps one order, whose id is its response. Some refuse or fail after that."""
    name, _, value = behaviour.partition("=")
    endings = {"sleep": f"SELECT pg_sleep({value or 0} / 1000.0)", "error": CONFLICT}
    ending = [sql(endings[name])] if name in endings else []
    if in_steps:
        return script(step("order", *_writes(key)), step("finish", *ending))
    if name != "status":
        return script(*_writes(key), *ending)
    return script(*_writes(key), status=int(value), body=_problem("demo_status"))


def script_with_own_commits(key: str, behaviour: str) -> str:
    """A handler that waits does so before its write, so that a retry can take its key over."""
    name, _, value = behaviour.partition("=")
    order = action("query", f"{_insert(key)} RETURNING id::text")
    match name:
        case "sleep":
            return script(sql(f"SELECT pg_sleep({value} / 1000.0)"), *_writes(key))
        case "gate":
            return script(sql(_wait_at(GATE_LOCK)), *_writes(key))
        case "gates":
            last_gate = action("catch", _wait_at(LAST_GATE_LOCK))
            return script(sql(_wait_at(GATE_LOCK)), order, last_gate)
        case "linger":
            return script(order, action("catch", _wait_at(int(value))))
        case "error":
            return script(commit(order, sql(CONFLICT)))
        case "cut":
            return script(commit(order, sql(notice(LOSE_REPLY))))
        case "refuse":
            return script(status=int(value), body=_problem("demo_status"))
        case "status":
            return script(
                *_writes(key), status=int(value), body=_problem("demo_status_after_write")
            )
    return script(*_writes(key))


def _wait_at(gate: int) -> str:
    return f"SELECT pg_advisory_xact_lock_shared({gate})"


def _problem(code: str) -> bytes:
    return json.dumps({"code": code, "detail": "", "correlation_id": str(uuid.uuid4())}).encode()


def _insert(key: str) -> str:
    return f"INSERT INTO orders (principal_id, sku, quantity) VALUES ('{PRINCIPAL}', '{key}', 1)"


def _writes(key: str) -> list[Action]:
    """An order that a rollback fails to undo is a second effect."""
    insert = _insert(key)
    order = action("query", f"{insert} RETURNING id::text")
    undone = action("rollback", "", sql(insert))
    return random.choice(
        [
            [order],
            [action("commit", "", order)],
            [undone, order],
            [action("commit", "", order), undone],
            [action("commit", "", order), action("catch", failure("23505"))],
        ]
    )
