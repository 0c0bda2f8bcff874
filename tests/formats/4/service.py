"""Own commits, replayed cookies and temporary statuses in Flask."""

from typing import Any

from flask import Flask, Response, request
from pg_idempotency import current
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text


def rules_of(request: Any) -> dict[str, object]:
    if request.path == "/payments":
        return {"temporary_statuses": [409]}
    return {"replay_cookies": ["basket"]}


app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: request.headers.get("User"),
    atomic=False,
    routes=rules_of,
    transaction_without_key=False,
)


def insert(name: str) -> int:
    with Session.begin() as session:
        statement = text("INSERT INTO effects (name) VALUES (:name) RETURNING id")
        return session.scalar(statement, {"name": f"flask {name}"})


@app.post("/orders")
def create_order() -> Response:
    number = insert("order")
    headers = {"Set-Cookie": f"basket={number}"}
    return Response(f"order {number}", 201, headers, mimetype="text/plain")


@app.post("/sold-out")
def refuse() -> Response:
    return Response(f"refusal {insert('refusal')}", 409, mimetype="text/plain")


@app.post("/payments")
def pay() -> Response:
    if "unmarked" not in request.args:
        current().mark_effect()
    if request.headers["Bank"] == "down":
        status = 409 if "temporary" in request.args else 502
        return Response("the bank is down", status, mimetype="text/plain")
    return Response(f"payment {insert('payment')}", 201, mimetype="text/plain")
