"""A refund with own commits in Flask, and a route with which an operator resolves its key."""

from flask import Flask, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

RESOLVE = """SELECT idempotency_resolve(principal_id, key, status, body, headers)
  FROM idempotency_unknown_outcomes(),
    jsonb_to_record(:response) AS response (status integer, body jsonb, headers jsonb)"""

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql://"),
    principal=lambda request: request.headers.get("User"),
    atomic=False,
    transaction_without_key=False,
)


@app.post("/refunds")
def refund() -> tuple[str, int]:
    with Session.begin() as session:
        session.execute(text("INSERT INTO effects (name) VALUES ('flask refund')"))
    return "", 502 if request.headers["Bank"] == "down" else 200


@app.post("/resolve")
def resolve() -> str:
    with Session.begin() as session:
        session.execute(text(RESOLVE), {"response": request.get_data(as_text=True)})
    return ""
