"""The option key_format and the decorator idempotent in Flask."""

from flask import Flask, Response, request
from pg_idempotency import current
from pg_idempotency.flask import idempotency, idempotent
from sqlalchemy import create_engine, text

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: None,
    key_format="text",
    atomic=False,
    routes={"POST /orders": {"atomic": True}, "POST /payments": {"temporary_statuses": [500]}},
    transaction_without_key=False,
)


def insert(name: str) -> str:
    with Session.begin() as session:
        statement = text("INSERT INTO effects (name) VALUES (:name) RETURNING id")
        number = session.scalar(statement, {"name": f"flask {name}"})
    return f"{name} {number}"


@app.post("/orders")
@idempotent(principal=lambda request: request.headers["User"])
def create_order() -> Response:
    headers = {"Content-Disposition": 'attachment; filename="caf\xe9.txt"'}
    return Response(insert("order"), 201, headers, mimetype="text/plain")


@app.post("/payments")
@idempotent(principal=lambda request: request.headers["User"])
def pay() -> Response:
    current().mark_effect()
    if request.headers["Bank"] == "down":
        raise ConnectionError("the bank is down")
    return Response(insert("payment"), 201, mimetype="text/plain")


@app.errorhandler(500)
def fail(error: Exception) -> Response:
    return Response("failed", 500, mimetype="text/plain")
