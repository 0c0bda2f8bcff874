"""The handlers of a history, as scripts for the services of tests/conformance/protocol."""
import json
import random
import uuid

from script import Action, action, failure, script, sql, step

PRINCIPAL = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"
CONFLICT = "DO $$ BEGIN IF random() < 0.5 THEN RAISE serialization_failure; END IF; END $$"


def is_in_steps(key: str) -> bool:
    """All requests with a key go to the same route. A quarter of the keys belong to steps."""
    return key[-1] in "0123"


def script_for(key: str, behaviour: str) -> str:
    """Each handler keeps one order, whose id is its response. Some refuse or fail after that."""
    name, _, value = behaviour.partition("=")
    endings = {"sleep": f"SELECT pg_sleep({value or 0} / 1000.0)", "error": CONFLICT}
    ending = [sql(endings[name])] if name in endings else []
    if is_in_steps(key):
        return script(step("order", *_writes(key)), step("finish", *ending))
    if name != "status":
        return script(*_writes(key), *ending)
    problem = {"code": "demo_status", "detail": "", "correlation_id": str(uuid.uuid4())}
    return script(*_writes(key), status=int(value), body=json.dumps(problem).encode())


def _writes(key: str) -> list[Action]:
    """An order that a rollback fails to undo is a second effect."""
    insert = f"INSERT INTO orders (principal_id, sku, quantity) VALUES ('{PRINCIPAL}', '{key}', 1)"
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
