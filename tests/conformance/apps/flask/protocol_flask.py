"""The service of tests/conformance/protocol/README.md on Flask.

gunicorn --threads 64 protocol_flask:app
"""

import failover_settings
import flask
import monitoring
import sqlalchemy
from flask import Response, g, request
from protocol_script import (
    ANY_OPTIONS,
    ANY_ROUTES,
    ROUTES,
    RULES,
    EngineScript,
    for_route,
    location,
)
from protocol_script import announcing_responses
from werkzeug.exceptions import HTTPException

from pg_idempotency.flask import idempotency

monitoring.start("Flask", "SQLAlchemy", "Psycopg2")

import native_flask  # after the monitoring has wrapped Flask

engine = sqlalchemy.create_engine(
    "postgresql+psycopg2://", pool_size=4, max_overflow=0, connect_args=failover_settings.LIBPQ
)


def prepare():
    if "Prepare" in request.headers:
        g.connection = engine.connect()
        with g.connection.begin():
            g.connection.exec_driver_sql(request.headers["Prepare"])


def begin_outer():
    if "Outer" in request.headers:
        g.outer = engine.connect()
        g.outer.begin()


def end_outer(response):
    if "outer" not in g:
        return response
    with g.pop("outer") as connection:
        if request.headers["Outer"] == "fail":
            return Response(status=500)
        connection.commit()
    return response


def give_back(error):
    if "connection" in g:
        with g.connection, g.connection.begin():
            g.connection.exec_driver_sql("RESET search_path")


class FlaskScript(EngineScript):
    def http_exception(self, status, headers):
        return HTTPException(response=Response("", status, headers))


def view_of(route):
    def view():
        g.late_user = request.headers.get("Late-User")
        connections = g.get("connection"), g.get("outer")
        script = FlaskScript(
            engine, *connections, request.idempotency, route, request.headers["Script"]
        )
        return Response(*script.respond())

    return for_route(route, view)


def application(names, **options):
    app = flask.Flask(__name__)
    idempotency(
        app,
        engine,
        principal=lambda request: g.get("late_user") or request.headers.get("User"),
        location=lambda request: location(request.path),
        guest=lambda request: request.headers.get("Guest"),
        tenant=lambda request: request.headers.get("Tenant"),
        database_timeout=failover_settings.LIBRARY_TIMEOUT,
        **options,
    )
    app.before_request(prepare)
    app.before_request(begin_outer)
    app.after_request(end_outer)
    app.teardown_request(give_back)
    for name in names:
        app.add_url_rule(f"/{name}", name, view_of(name), methods=["POST"])
    return app


first = application(ROUTES, routes=RULES, atomic=True)
second = application(ANY_ROUTES, **ANY_OPTIONS)
APPLICATIONS = dict.fromkeys(ROUTES, first) | dict.fromkeys(ANY_ROUTES, second)

if failover_settings.SECONDS:
    failover_settings.prepare_engine(engine)
    APPLICATIONS["password"] = first

    @first.post("/password")
    def change_password():
        failover_settings.credentials["password"] = request.headers["Password"]
        return "", 204


@announcing_responses
def app(environ, start_response):
    chosen = APPLICATIONS.get(environ["PATH_INFO"][1:], native_flask.app)
    return chosen(environ, start_response)
