"""POST /orders/bulk creates many orders in one transaction. Each one has a result of its own.

Each item has its own key, so a retry creates only the missing items. The error for a wrong item is
stored too, so a corrected item needs a new key.

Each partner needs a row in the table principals, whose id is idempotency_key(NAME).
"""

from __future__ import annotations

import json

import psycopg
from flask import Flask, abort, request

PARTNERS = {"Bearer secret": "partner"}  # stands for your own access tokens

app = Flask(__name__)


def key_of(item: dict) -> str:
    return str(item.get("key") or "")  # an empty key gets a 400


def create(database: psycopg.Connection, partner: str, item: dict) -> dict:
    arguments = {"partner": partner, "key": key_of(item), "item": json.dumps(item)}
    status, body = database.execute(
        """
        SELECT status, body::json
        FROM idempotency_begin_request(idempotency_key(%(partner)s), %(key)s, 'orders.create',
          idempotency_fingerprint('POST', '/orders', %(item)s))
        """,
        arguments,
    ).fetchone()
    if status is None:
        try:
            # A savepoint, so that a wrong item does not undo the others.
            with database.transaction():
                (body,) = database.execute(
                    """
                    INSERT INTO orders (sku, quantity)
                    SELECT sku, quantity FROM json_populate_record(NULL::orders, %(item)s)
                    RETURNING to_json(orders)
                    """,
                    arguments,
                ).fetchone()
            status = 201
        except (psycopg.DataError, psycopg.IntegrityError):
            status, body = 400, {"code": "invalid_order"}
        database.execute(
            "SELECT idempotency_end_request(idempotency_key(%s), %s, %s, %s)",
            [partner, arguments["key"], status, json.dumps(body)],
        )
    return {"key": arguments["key"], "status": status, "body": body}


@app.post("/orders/bulk")
def create_orders() -> list[dict]:
    partner = PARTNERS.get(request.headers.get("Authorization", "")) or abort(401)
    with psycopg.connect("dbname=shop") as database:
        # Two requests with the same items take them in the same order. Otherwise, each could
        # wait for the other.
        items = sorted(request.get_json(), key=key_of)
        return [create(database, partner, item) for item in items]


app.run("127.0.0.1", 8080)
