"""The service of tests/conformance/protocol/README.md on Flask.

gunicorn --threads 64 protocol_flask:app
"""
import contextlib

import flask
import monitoring
import sqlalchemy
from flask import Response, g, request
from protocol_script import ROUTES, RULES, EngineScript, for_route, location

from pg_idempotency.flask import idempotency

monitoring.start("Flask", "SQLAlchemy", "Psycopg2")
app = flask.Flask(__name__)
engine = sqlalchemy.create_engine("postgresql+psycopg2://", pool_size=4, max_overflow=0)
idempotency(
    app,
    engine,
    principal=lambda request: request.headers.get("User"),
    location=lambda request: location(request.path),
    transaction_without_key=False,
    routes=RULES,
    guest=lambda request: request.headers.get("Guest"),
    tenant=lambda request: request.headers.get("Tenant"),
)


@app.before_request
def prepare():
    if "Prepare" in request.headers:
        g.connection = engine.connect()
        with g.connection.begin():
            g.connection.exec_driver_sql(request.headers["Prepare"])


@app.teardown_request
def give_back(error):
    if "connection" in g:
        with g.connection, g.connection.begin():
            g.connection.exec_driver_sql("RESET search_path")


class FlaskScript(EngineScript):
    def has_autocommit(self):
        return "connection" not in g  # that mode would last for the whole request

    def connect(self):
        return contextlib.nullcontext(g.connection) if "connection" in g else super().connect()

    def take(self, member):
        return request.json.pop(member)


def view_of(route):
    def view():
        script = FlaskScript(engine, request.idempotency, route, request.headers["Script"])
        return Response(*script.respond())

    return for_route(route, view)


for name in ROUTES:
    app.add_url_rule(f"/{name}", name, view_of(name), methods=["POST"])
