"""A service for race_test.py, on whichever version of our package is on the path."""

from __future__ import annotations

import uuid
from collections.abc import Callable

import flask
import psycopg
import sqlalchemy

from pg_idempotency.flask import idempotency


def start(conninfo: str) -> Callable[[uuid.UUID, uuid.UUID], int]:
    """Returns a function that posts with a principal and a key, and returns the status."""
    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://",
        creator=lambda: psycopg.connect(conninfo, user="service", options="-c lock_timeout=300"),
        pool_pre_ping=True,
    )
    app = flask.Flask(__name__)
    sessions = idempotency(app, engine, principal=lambda request: request.headers["User"])

    @app.post("/effects")
    def write() -> tuple[str, int]:
        headers = flask.request.headers
        with sessions.begin() as session:
            insert = sqlalchemy.text("INSERT INTO effects VALUES (:user, :key)")
            session.execute(insert, {"user": headers["User"], "key": headers["Idempotency-Key"]})
        return "written", 201

    def post(principal: uuid.UUID, key: uuid.UUID) -> int:
        headers = {"User": str(principal), "Idempotency-Key": str(key)}
        return app.test_client().post("/effects", headers=headers).status_code

    return post
