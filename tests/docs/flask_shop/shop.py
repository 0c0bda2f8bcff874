"""The service of tests/docs/production_test.py. It prints its port, and then each event.

A refund commits twice. In between, the header X-Fault can make it raise an error or hang. A
checkout can do so before or after its payment.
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
    principal=lambda request: request.headers.get("X-User", 42),
    routes={"POST /payments": {"key_required": True}, **last_rules},
)


def record(entry):
    with Session.begin() as session:
        session.execute(text("INSERT INTO ledger VALUES (:entry)"), {"entry": entry})


def fail_on_request(moment=""):
    fault, _, wanted_moment = request.headers.get("X-Fault", "").partition(" ")
    if (fault, wanted_moment) == ("raise", moment):
        raise RuntimeError("between the commits")
    if (fault, wanted_moment) == ("hang", moment):
        print("between the commits", flush=True)
        threading.Event().wait()


@app.post("/refunds")
def refund():
    record("refund")
    fail_on_request()
    record("receipt")
    return {"refund": 1}, 201


@app.post("/checkouts")
def checkout():
    record("intent")
    fail_on_request("before")
    insert = "INSERT INTO payments (sent_key, request_key) VALUES (:sent, :derived) RETURNING id"
    keys = {
        "sent": request.headers["Idempotency-Key"],
        "derived": request.idempotency.key("payment"),
    }
    with Session.begin() as session:
        payment = session.execute(text(insert), keys).scalar_one()
    fail_on_request("after")
    return {"payment": payment}, 201


@app.post("/payments")
@pg_idempotency.in_steps
def pay():
    request.idempotency.step("reserve", lambda: record("payment"))
    return {"provider_key": request.idempotency.key("charge")}, 201


def print_event(event):
    if "checkout" not in event.action:  # nobody reads the thousands of events of an incident
        print(event.kind, event.status, event.detail, flush=True)


if __name__ == "__main__":
    pg_idempotency.observers.append(print_event)
    server = make_server("127.0.0.1", 0, app, threaded=True)
    print(server.server_port, flush=True)
    server.serve_forever()
