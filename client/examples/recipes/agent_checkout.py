"""Checkout sessions for agents that follow the Agentic Commerce Protocol.

That protocol has other names for the errors and headers, and a key counts for one path only. So
read_key makes a UUID of the path and the key, and rename translates the response. It follows
rfcs/rfc.agentic_checkout.md at the commit c2afc863b46b6bb64fbc2be969bff25ee6eab652 of
https://github.com/agentic-commerce-protocol/agentic-commerce-protocol.

The stored responses are encrypted, so set IDEMPOTENCY_SECRET: see docs/packages.md#secret.
"""

from __future__ import annotations

import json
import uuid

from flask import Flask, Response, abort, g, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

CODES = {
    "validation_failed": "idempotency_key_required",
    "idempotency_key_reuse": "idempotency_conflict",
    "request_in_progress": "idempotency_in_flight",
}
TYPES = {500: "processing_error", 503: "service_unavailable"}
AGENTS = {"Bearer secret": 42}  # stands for your own access tokens

app = Flask(__name__)
Session = idempotency(
    app,
    create_engine("postgresql:///shop"),
    atomic=True,
    principal=lambda request: g.agent_id,
)


@app.before_request
def read_key() -> None:
    g.key = request.headers.get("Idempotency-Key", "")
    # An empty key gets a 400.
    request.environ["HTTP_IDEMPOTENCY_KEY"] = g.key and str(
        uuid.uuid5(uuid.NAMESPACE_URL, f"{request.path} {g.key}")
    )


@app.before_request
def authenticate() -> None:
    g.agent_id = AGENTS.get(request.headers.get("Authorization", "")) or abort(401)


@app.after_request
def rename(response: Response) -> Response:
    if response.mimetype == "application/problem+json":
        problem = response.get_json()
        error = {
            "type": TYPES.get(response.status_code, "invalid_request"),
            "code": CODES.get(problem["code"], problem["code"]),
            "message": problem["detail"],
        }
        response.data, response.mimetype = json.dumps(error), "application/json"
    if "Idempotent-Replay" in response.headers:
        response.headers["Idempotent-Replayed"] = "true"
    response.headers["Idempotency-Key"] = g.key
    return response


@app.post("/checkout_sessions")
def create() -> tuple[dict, int]:
    with Session.begin() as session:
        order = session.execute(
            text("INSERT INTO orders (sku, quantity) VALUES (:id, :quantity) RETURNING id"),
            request.json["items"][0],
        ).scalar()
    return {"id": str(order), "status": "ready_for_payment"}, 201


@app.post("/checkout_sessions/<order>/cancel")
def cancel(order: str) -> dict:
    with Session.begin() as session:
        session.execute(text("DELETE FROM orders WHERE id = :id"), {"id": order})
    return {"id": order, "status": "canceled"}


app.run("127.0.0.1", 8080)
