"""The service in Flask. ../services.py describes its routes and its variables."""

import json
import os
from pathlib import Path

from flask import Flask, Response, jsonify, request
from sqlalchemy import create_engine, text
from sqlalchemy.orm import sessionmaker

WAY = os.environ["WAY"]

application = Flask(__name__)
engine = create_engine("postgresql+psycopg://", pool_size=int(os.environ["CONNECTIONS"]))
sessions = sessionmaker(engine)
if WAY != "no key":
    from pg_idempotency.flask import idempotency

    idempotency(
        application,
        engine,
        principal=lambda request: request.headers["user"],
        atomic=WAY != "own commits",
    )


def add_route(name: str, statements: list[str], response: str) -> None:
    texts = [text(sql.replace("$1", ":sku")) for sql in statements]
    orders = json.loads(response)

    @application.post(f"/transaction/{name}", endpoint=name)
    def create() -> tuple[Response, int]:
        with sessions.begin() as session:
            for sql in texts:
                session.execute(sql, {"sku": request.get_json()["sku"]})
        return jsonify(orders), 201


for handler in json.loads(Path(os.environ["HANDLERS"]).read_text()):
    add_route(**handler)
