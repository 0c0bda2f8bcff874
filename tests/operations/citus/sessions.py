#!/usr/bin/env python3
"""Two connections of SQLAlchemy that alternate in one request, with writes on workers of Citus.

libpq's variables name its database. It fails if a rule is broken.
"""

import uuid

from flask import Flask
from sqlalchemy import create_engine, text
from trial import expect, new_key

from pg_idempotency.flask import idempotency

app = Flask(__name__)
engine = create_engine("postgresql+psycopg2://")
user = str(uuid.uuid4())
idempotency(app, engine, principal=lambda request: user, atomic=True)


@app.post("/undone")
def undone():
    """Only the server knows that this SELECT writes."""
    with engine.connect() as writer, engine.connect() as reader:
        transaction = writer.begin()
        writer.execute(text("SELECT conformance.write('undone')"))
        reader.execute(text("SELECT 1"))
        transaction.rollback()
    return {}, 201


def effects(name):
    with engine.connect() as connection:
        query = text("SELECT count(*) FROM conformance.effects WHERE name = :name")
        return connection.execute(query, {"name": name}).scalar()


response = app.test_client().post("/undone", json={}, headers={"Idempotency-Key": new_key()})
expect((response.status_code, effects("undone")), (201, 0), "status, and rows after the rollback")
