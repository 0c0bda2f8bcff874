"""Makes one order for each message of the stream "orders".

The key comes from the stream, the consumer group and the message's id. Without the group, a second
group would skip each message that the first one has handled.

docs/external.md explains the SQL, and message.hpp says what the id is in other brokers.
"""

import hashlib
import json
import os

import psycopg
import redis

STREAM = "orders"
GROUP = "shop"

# What a missing id turns into.
NIL_UUID = "00000000-0000-0000-0000-000000000000"
PLACEHOLDERS = {"undefined", "null", "None", "NaN", "[object Object]", "<nil>", NIL_UUID}

ADD_PRINCIPAL = "INSERT INTO principals VALUES (idempotency_key('messages')) ON CONFLICT DO NOTHING"
BEGIN = """SELECT outcome FROM idempotency_begin(
  idempotency_key('messages'), idempotency_key(%(consumer)s, %(id)s),
  %(consumer)s, %(hash)s, %(ttl)s)"""
COMPLETE = """SELECT idempotency_complete(
  idempotency_key('messages'), idempotency_key(%(consumer)s, %(id)s), 204)"""

queue = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
database = psycopg.connect("dbname=shop", autocommit=True)
database.execute(ADD_PRINCIPAL)  # or in a migration, if this role does not own the table


def handle(message: str, order: dict) -> None:
    if not message or message.strip('"') in PLACEHOLDERS:
        raise ValueError("a message has no id")
    arguments = {
        "consumer": GROUP,
        "id": f"{STREAM}/{message}",
        "hash": hashlib.sha256(json.dumps(order, sort_keys=True).encode()).digest(),
        "ttl": "30 days",
    }
    with database.transaction():
        (outcome,) = database.execute(BEGIN, arguments).fetchone()
        if outcome == "started":
            database.execute("INSERT INTO orders (id) VALUES (%s)", [order["id"]])
            database.execute(COMPLETE, arguments)
        elif outcome != "replay":
            raise ValueError(f"the message {message} has the outcome {outcome}")


# First come the messages that were read before, and not acknowledged.
position = "0"
while True:
    for _, messages in queue.xreadgroup(
        GROUP, "consumer 1", {STREAM: position}, count=10, block=1000
    ):
        for message, order in messages:
            handle(message, order)
            queue.xack(STREAM, GROUP, message)
        position = position if messages else ">"
