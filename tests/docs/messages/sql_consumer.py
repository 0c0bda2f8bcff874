"""The consumer that follows the SQL of docs/external.md. consumers.py describes its commands."""

from __future__ import annotations

import hashlib
import re
import sys

import manual
import psycopg

BEGIN, COMPLETE = (
    re.sub(r":(\w+)", r"%(\1)s", manual.example(label))
    for label in ("messages-begin", "messages-complete")
)
database = psycopg.connect(autocommit=True, options="-c search_path=public,idempotency")


def execute(sql: str, arguments: dict[str, object] | None = None) -> str:
    cursor = database.execute(sql, arguments)
    return str(cursor.fetchall()[0][0]) if cursor.description else "ok"


def handle(fields: str) -> str:
    consumer, message_id, ttl, payload = map(bytes.fromhex, fields.split(","))
    arguments: dict[str, object] = {
        "consumer": consumer.decode(),
        "id": message_id.decode(),
        "ttl": ttl.decode(),
        "hash": hashlib.sha256(payload).digest(),
    }
    outcome = execute(BEGIN, arguments)
    if outcome != "started":
        return {"replay": "skipped", "in_progress": "IK001"}.get(outcome, outcome)
    print("running")
    serve()
    execute(COMPLETE, arguments)
    return "ran"


def serve() -> None:
    while (line := sys.stdin.readline().strip()) not in ("", "return"):
        if line == "throw":
            raise RuntimeError("thrown")
        try:
            print(handle(line.split()[1]) if line.startswith("handle ") else execute(line))
        except psycopg.Error as error:
            print(error.sqlstate)
        except RuntimeError as error:
            print(error)


serve()
