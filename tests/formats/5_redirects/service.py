"""A Flask service with own commits, which writes and then sends the status in the header Reply."""

from flask import Flask, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: request.headers.get("User"),
    atomic=False,
    transaction_without_key=False,
)


@app.post("/old")
@app.post("/payments")
@app.post("/refunds")
@app.post("/tokens")
def write() -> tuple[dict[str, str], int, dict[str, str]]:
    with Session.begin() as session:
        session.execute(text("INSERT INTO effects (name) VALUES (:name)"), {"name": request.path})
    return {}, int(request.headers["Reply"]), {"Location": "/payments"}
