"""An application with own commits.

It calls the functions of docs/protocol.md itself, so that it can also leave out the mark.
"""

import contextlib
import hashlib
import json
import time
import uuid

import flask
import psycopg2
from psycopg2.extras import Json


@contextlib.contextmanager
def transaction():
    with contextlib.closing(
        psycopg2.connect(user="service", options="-c search_path=public,idempotency")
    ) as connection:
        with connection, connection.cursor() as cursor:
            yield cursor


def call(statement, *values):
    with transaction() as cursor:
        cursor.execute(f"SELECT next, status, headers, body, claim FROM {statement}", values)
        return cursor.fetchone()


class Attempt:
    """The ways in which a handler can write."""

    def __init__(self, claim):
        self._ids = [claim[name] for name in ("principal_id", "key", "attempt")]
        self._is_marked = False
        self.after_close = None

    def mark_effect(self):
        with transaction() as cursor:
            cursor.execute("SELECT idempotency_mark(%s, %s, %s, true)", self._ids)
        self._is_marked = True

    def commit(self, statement):
        with transaction() as cursor:
            cursor.execute(statement)
            if not self._is_marked:
                cursor.execute("SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT idempotency_mark")
                cursor.execute("SELECT idempotency_mark(%s, %s, %s)", self._ids)
                [self._is_marked] = cursor.fetchone()

    def write(self):
        self.commit("INSERT INTO orders VALUES ('written')")

    def audit(self):
        self.commit("INSERT INTO audit VALUES ('written')")

    def audit_without_search_path(self):
        """As a function with SECURITY DEFINER does."""
        self.commit(
            "SET search_path = ''; INSERT INTO public.audit VALUES ('written'); RESET search_path"
        )

    def audit_beside_write(self):
        self.commit("INSERT INTO audit VALUES ('written'); INSERT INTO orders VALUES ('written')")

    def count_visit(self):
        self.commit("INSERT INTO visits VALUES ('written')")

    def write_and_mark_on_another_connection(self):
        with transaction() as cursor:
            cursor.execute("INSERT INTO orders VALUES ('written')")
            self.mark_effect()

    def write_unwatched(self):
        with transaction() as cursor:
            cursor.execute("INSERT INTO audit VALUES ('written')")

    def write_session(self):
        with transaction() as cursor:
            cursor.execute("INSERT INTO web_sessions VALUES ('id', '{}')")

    def free_earlier_keys(self):
        with transaction() as cursor:
            cursor.execute(
                "DELETE FROM idempotency_keys WHERE state = 'in_progress' AND action = 'half-done'"
            )

    def write_after_close(self):
        self.after_close = self.write_unwatched


# The steps of each handler, and the facts of its response.
HANDLERS = {
    "orders": ([Attempt.write], {"status": 201}),
    "checkout": ([Attempt.write, Attempt.write], {"status": 201}),
    "other-role": ([Attempt.write_and_mark_on_another_connection], {"status": 201}),
    "announced": ([Attempt.mark_effect, Attempt.write_unwatched], {"status": 201}),
    "marked-first": ([Attempt.write_unwatched], {"status": 201, "marked": True}),
    "export": ([Attempt.write_after_close], {"status": 202}),
    "with-session": ([Attempt.write_session, Attempt.write], {"status": 201}),
    "declined": ([Attempt.write], {"status": 402}),
    "long": ([Attempt.write], {"status": 201, "incomplete": True}),
    "unwatched": ([Attempt.write_unwatched], {"status": 201}),
    "marked-late": ([Attempt.write_unwatched, Attempt.write], {"status": 201}),
    "unwatched-failure": ([Attempt.write_unwatched], {"status": 500}),
    "half-done": ([Attempt.write], {"status": 500}),
    "login": ([Attempt.write], {"status": 401}),
    "busy": ([Attempt.write], {"status": 409, "temporary": True}),
    "after-half-done": ([Attempt.free_earlier_keys, Attempt.write], {"status": 201}),
    "search": ([], {"status": 200}),
    "audited-order": ([Attempt.audit, Attempt.write], {"status": 201}),
    "audited-at-once": ([Attempt.audit_beside_write], {"status": 201}),
    "audited-search": ([Attempt.audit], {"status": 200}),
    "audited-login": ([Attempt.audit], {"status": 401}),
    "audited-failure": (
        [Attempt.audit, Attempt.audit_without_search_path, Attempt.count_visit],
        {"status": 500},
    ),
    "audited-half-done": ([Attempt.audit_beside_write], {"status": 500}),
    "counted-search": ([Attempt.count_visit], {"status": 200}),
    "new-user": ([Attempt.write], {"status": 201}),
}


def respond(name):
    request = {
        "user": str(uuid.uuid4()) if name == "new-user" else "someone",
        "key": flask.request.headers["Idempotency-Key"],
        "action": name,
        "fingerprint": hashlib.sha256(name.encode()).hexdigest(),
        "attempt": str(uuid.uuid4()),
        "mark_first": name == "marked-first",
    }
    while True:
        next_, status, headers, body, claim = call("idempotency_open(%s)", Json(request))
        if next_ == "send":
            return bytes(body), status, headers
        if next_ == "run":
            return run(claim, *HANDLERS[name])
        time.sleep(0.01)


def run(claim, steps, facts):
    attempt = Attempt(claim)
    for step in steps:
        step(attempt)
    headers = {"Content-Type": "application/json"}
    body = json.dumps({"number": uuid.uuid4().hex}).encode()
    stored_body = None if facts.get("incomplete") else body
    _, _, more_headers, new_body, _ = call(
        "idempotency_close(%s, %s, %s)",
        Json(claim),
        Json({**facts, "headers": headers}),
        stored_body,
    )
    if attempt.after_close:
        attempt.after_close()
    return bytes(new_body or body), facts["status"], {**headers, **(more_headers or {})}


def create_app():
    app = flask.Flask(__name__)
    app.add_url_rule("/<name>", view_func=respond, methods=["POST"])
    return app
