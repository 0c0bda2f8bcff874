"""An application with a route for each verdict of idempotency-verify."""

import hashlib
import threading
import uuid

import flask
import sqlalchemy
from pg_idempotency import in_steps
from pg_idempotency.flask import idempotency

TABLES = """
CREATE TABLE orders (note text);
CREATE TABLE audit (note text);
CREATE TABLE job_queue (note text);
CREATE TABLE users (name text PRIMARY KEY, data json);
CREATE TABLE web_sessions (sid text, sess json);
CREATE TABLE sessions (speaker text);
GRANT ALL ON orders, audit, job_queue, users, web_sessions, sessions TO service"""


def principal(request):
    return None if request.path.startswith("/guest") else "someone"


def write(engine, table="orders"):
    with engine.begin() as connection:
        connection.execute(sqlalchemy.text(f"INSERT INTO {table} VALUES ('written')"))
    return {"id": str(uuid.uuid4())}, 201


def create_app(url):
    app = flask.Flask(__name__)
    engine, other = (
        sqlalchemy.create_engine(url, poolclass=sqlalchemy.pool.NullPool) for _ in range(2)
    )
    idempotency(app, engine, principal, atomic=True)
    app.seen = []  # the headers of each request
    app.ended = threading.Event()
    responses, both_copies = {}, threading.Barrier(2)

    def route(path, view, method="POST"):
        app.add_url_rule(path, path, view, methods=[method])

    def execute(sql):
        with engine.begin() as connection:
            return connection.execute(sqlalchemy.text(sql)).rowcount

    @app.before_request
    def authenticate():
        app.seen.append(flask.request.headers)
        if flask.request.path == "/logout" and len(app.seen) > 1:
            flask.abort(401)
        if flask.request.path == "/sign-out" and len(app.seen) > 1:
            return {"success": True}

    @app.after_request
    def change(response):
        if flask.request.path == "/new-header":
            response.headers["X-Trace"] = uuid.uuid4().hex
        if flask.request.path == "/new-body":
            response.data = uuid.uuid4().hex
        return response

    def with_secret():
        flask.request.idempotency.one_time_secret()
        return write(engine)

    @in_steps
    def steps():
        flask.request.idempotency.step("first", lambda: write(engine)[0])
        return flask.request.idempotency.step("second", lambda: write(engine, "audit")[0])

    def sign_up():
        is_new = execute("INSERT INTO users VALUES ('taken') ON CONFLICT DO NOTHING")
        return {}, 201 if is_new else 422

    def by_hand():
        """Looks for the key, and stores it later. Two copies at once both find nothing."""
        key = flask.request.headers["Idempotency-Key"]
        if key in responses:
            return responses[key], 201, {"Idempotent-Replay": "true"}
        both_copies.wait()
        responses[key] = write(engine)[0]
        return responses[key], 201

    def one_commit():
        with engine.begin() as connection:
            connection.execute(sqlalchemy.text("INSERT INTO orders VALUES ('first')"))
            for _ in range(2):
                with connection.begin_nested():
                    connection.execute(sqlalchemy.text("INSERT INTO audit VALUES ('nested')"))
        return {}, 201

    def exception_blocks():
        block = (
            "BEGIN INSERT INTO orders VALUES ('written'); EXCEPTION WHEN unique_violation "
            "THEN NULL; END;"
        )
        execute(f"DO $$ BEGIN {block * 2} END $$")
        return {}, 201

    def respond(status):
        """The query says whether this request gets through."""
        if "good" in flask.request.args:
            return write(engine)
        body = {"errors": [{"message": "not signed in"}]} if status == 200 else {}
        return body, status, {"Location": "/login"}

    def upload():
        write(engine)
        return {"sha256": hashlib.sha256(flask.request.get_data()).hexdigest()}

    def events():
        yield "data: first\n\n"
        app.ended.wait()

    for path in (
        "/orders",
        "/orders/<id>/lines",
        "/new-header",
        "/new-body",
        "/logout",
        "/guest/orders",
        "/graphql",
    ):
        route(path, lambda **_: write(engine))
    route("/tables/<name>", lambda name: write(engine, name))
    route("/audited", lambda: write(other, "audit") and write(engine))
    route("/with-job", lambda: write(other, "job_queue") and write(engine))
    route("/emptied", lambda: {"rows": execute("TRUNCATE orders")})
    route("/touched", lambda: {"rows": execute("UPDATE users SET name = name")})
    route("/redirect", lambda: write(engine) and flask.redirect("/elsewhere", 307))
    route("/sign-out", lambda: write(engine) and {"success": True})
    route("/search", lambda: {"found": 0})
    route("/invalid", lambda: ({"code": "out_of_stock"}, 422))
    route("/hanging", lambda: {"ended": app.ended.wait()})
    route("/status/<int:status>", respond)
    route("/with-table/<name>", lambda name: write(other, name) and write(engine))
    route("/form/redirect", lambda: write(engine) and flask.redirect("/orders", 303))
    route("/form/page", lambda: write(engine) and "<p>Thank you</p>")
    route("/guest/form", lambda: write(engine) and flask.redirect("/orders", 303))
    for prefix in "", "/guest":
        route(f"{prefix}/checkout", lambda: write(engine) and write(engine))
        route(f"{prefix}/one-commit", one_commit)
        route(f"{prefix}/exception-blocks", exception_blocks)
        route(f"{prefix}/login", lambda: write(engine, "audit") and ({}, 401))
    route("/tokens", with_secret)
    route("/steps", steps)
    route("/guest/sign-up", sign_up)
    route("/guest/by-hand", by_hand)
    route("/upload", upload, "PUT")
    route("/events", lambda: flask.Response(events(), mimetype="text/event-stream"), "GET")
    return app
