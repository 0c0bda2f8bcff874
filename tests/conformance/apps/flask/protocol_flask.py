"""The service of tests/conformance/protocol/README.md on Flask.

gunicorn --threads 64 protocol_flask:app
"""
from flask import Flask, Response, request
from protocol_script import ROUTES, RULES, EngineScript, for_route, location
from sqlalchemy import create_engine

from pg_idempotency.flask import idempotency

app = Flask(__name__)
engine = create_engine("postgresql+psycopg2://", pool_size=4, max_overflow=0)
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


class FlaskScript(EngineScript):
    def take(self, member):
        return request.json.pop(member)


def view_of(route):
    def view():
        script = FlaskScript(engine, request.idempotency, route, request.headers["Script"])
        return Response(*script.respond())

    return for_route(route, view)


for name in ROUTES:
    app.add_url_rule(f"/{name}", name, view_of(name), methods=["POST"])
