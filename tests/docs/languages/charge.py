"""Prints the key that a handler in Python sends to a payment provider, for each Idempotency-Key in
the arguments.
"""

import sys

from flask import Flask, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine

app = Flask(__name__)
idempotency(
    app,
    create_engine("postgresql+psycopg2://"),
    principal=lambda request: "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa",
)


@app.post("/orders")
def create_order() -> tuple:
    return {"charge": request.idempotency.key("charge")}, 503  # it is not stored


for key in sys.argv[1:]:
    print(app.test_client().post("/orders", headers={"Idempotency-Key": key}).json["charge"])
