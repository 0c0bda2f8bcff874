"""Makes one order for each message of the stream "orders".

The key comes from the id of the message, which works with SQS and Kafka too.
"""
import json
import os

import psycopg
import redis

queue = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
database = psycopg.connect("dbname=shop", autocommit=True)


def handle(message: str, order: dict) -> None:
    if not message:
        raise ValueError("a message has no id")
    arguments = {"message": message, "body": json.dumps(order, sort_keys=True), **order}
    with database.transaction():
        (outcome,) = database.execute(
            """
            SELECT outcome FROM idempotency_begin(
              idempotency_key('queue'), idempotency_key('orders', %(message)s), 'orders.create',
              sha256(convert_to(%(body)s, 'UTF8')), ttl => '30 days')
            """,
            arguments,
        ).fetchone()
        if outcome == "reuse":
            raise ValueError(f"another message had the id {message}")
        if outcome == "started":
            database.execute("INSERT INTO orders (id) VALUES (%(id)s)", arguments)
            database.execute(
                """SELECT idempotency_complete(
                  idempotency_key('queue'), idempotency_key('orders', %(message)s), 204)""",
                arguments,
            )


# First come the messages that were read before, and not acknowledged.
position = "0"
while True:
    for _, messages in queue.xreadgroup(
        "shop", "consumer 1", {"orders": position}, count=10, block=1000
    ):
        for message, order in messages:
            handle(message, order)
            queue.xack("orders", "shop", message)
        position = position if messages else ">"
