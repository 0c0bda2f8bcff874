"""POST /webhooks/stripe handles each event once. Add the check of the provider's signature.

docs/external.md explains the SQL.
"""

from __future__ import annotations

import hashlib

import psycopg
from flask import Flask, request

# What a missing id turns into.
NIL_UUID = "00000000-0000-0000-0000-000000000000"
PLACEHOLDERS = {"undefined", "null", "None", "NaN", "[object Object]", "<nil>", NIL_UUID}

ADD_PRINCIPAL = "INSERT INTO principals VALUES (idempotency_key('messages')) ON CONFLICT DO NOTHING"
BEGIN = """SELECT outcome FROM idempotency_begin(
  idempotency_key('messages'), idempotency_key(%(consumer)s, %(id)s),
  %(consumer)s, %(hash)s, %(ttl)s)"""
COMPLETE = """SELECT idempotency_complete(
  idempotency_key('messages'), idempotency_key(%(consumer)s, %(id)s), 204)"""

app = Flask(__name__)


@app.post("/webhooks/stripe")
def receive() -> tuple[str, int]:
    event = request.get_json()
    if not event["id"] or event["id"].strip('"') in PLACEHOLDERS:
        raise ValueError("an event has no id")
    order = event["data"]["order"]
    arguments = {
        # A receiver that does something else with the same event needs another name.
        "consumer": "stripe.order.paid",
        # Stripe's ids are unique across accounts. With other providers, add the account.
        "id": event["id"],
        # The event's other fields can change between deliveries.
        "hash": hashlib.sha256(f"{event.get('type', '')} {order}".encode()).digest(),
        "ttl": "30 days",
    }
    # The transaction commits at the end of the block. An exception rolls it back, and the
    # provider sends the event again.
    with psycopg.connect("dbname=shop") as database:
        (outcome,) = database.execute(BEGIN, arguments).fetchone()
        if outcome == "started":
            pay = "UPDATE orders SET payments = payments + 1 WHERE id = %s"
            if not database.execute(pay, [order]).rowcount:
                raise ValueError("the event came before its order")
            database.execute(COMPLETE, arguments)
        elif outcome != "replay":
            raise ValueError(f"the event {event['id']} has the outcome {outcome}")
    return "", 204


with psycopg.connect("dbname=shop") as setup:
    setup.execute(ADD_PRINCIPAL)  # or in a migration, if this role does not own the table
app.run("127.0.0.1", 8080)
