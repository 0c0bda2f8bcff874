"""The service of tests/docs/production_test.py. It prints its port, and then each event.

A refund commits twice. In between, the header X-Fault can make it raise an error or hang.
"""

import ast
import os
import threading

import pg_idempotency
from flask import Flask, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text
from werkzeug.serving import make_server

engine = create_engine("postgresql+psycopg2://")
app = Flask(__name__)
last_rules = ast.literal_eval("{" + os.environ.get("LAST_RULE", "") + "}")
Session = idempotency(
    app,
    engine,
    principal=lambda request: 42,
    key_format="text",
    atomic=False,
    routes={"POST /payments": {"key_required": True}, **last_rules},
    transaction_without_key=False,
)


def record(entry):
    with Session.begin() as session:
        session.execute(text("INSERT INTO ledger VALUES (:entry)"), {"entry": entry})


@app.post("/refunds")
def refund():
    record("refund")
    if request.headers.get("X-Fault") == "raise":
        raise RuntimeError("between the commits")
    if request.headers.get("X-Fault") == "hang":
        print("between the commits", flush=True)
        threading.Event().wait()
    record("receipt")
    return {"refund": 1}, 201


@app.post("/payments")
@pg_idempotency.in_steps
def pay():
    request.idempotency.step("reserve", lambda: record("payment"))
    return {"provider_key": request.idempotency.key("charge")}, 201


def print_event(event):
    print(event.kind, event.status, event.detail, flush=True)


if __name__ == "__main__":
    pg_idempotency.observers.append(print_event)
    server = make_server("127.0.0.1", 0, app, threaded=True)
    print(server.server_port, flush=True)
    server.serve_forever()
