"""Uses the values of detail that version 1.7 added to the events of the Python package.

Run by tests/released/run.sh in a database with our tables.
"""
import pg_idempotency
from flask import Flask
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine

events: list[pg_idempotency.Event] = []
pg_idempotency.observers.append(events.append)
app = Flask(__name__)
engine = create_engine("postgresql://")
idempotency(app, engine, principal=lambda request: "flask", key_format="text", atomic=False)


@app.post("/payments")
def pay() -> tuple[str, int]:
    pg_idempotency.current().mark_effect()
    return "the bank is down", 502


for status in 502, 409:
    response = app.test_client().post("/payments", headers={"Idempotency-Key": "pay-1"})
    assert response.status_code == status
seen = [(event.kind, event.status, event.detail) for event in events]
assert ("failed", 502, "outcome_unknown") in seen, seen
assert ("refused", 409, "outcome_unknown") in seen, seen
