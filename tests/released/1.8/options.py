"""Uses the option database_timeout, which version 1.8 added to the Python package.

Run by tests/released/run.sh in a database with our tables.
"""
import os
from typing import Any

import django
import pg_idempotency.fastapi
import pg_idempotency.flask
from django.conf import settings
from django.http import JsonResponse
from django.test import Client
from django.urls import path
from fastapi import FastAPI
from flask import Flask
from sqlalchemy import create_engine

OPTIONS: dict[str, Any] = {"key_format": "text", "atomic": True, "database_timeout": 30}


def expect_replay(client: Any, **request: Any) -> None:
    assert client.post("/orders", **request).status_code == 200
    assert client.post("/orders", **request).headers["Idempotent-Replay"] == "true"


app = Flask(__name__)
pg_idempotency.flask.idempotency(
    app, create_engine("postgresql://"), principal=lambda request: 42, **OPTIONS
)
app.post("/orders")(lambda: {})
expect_replay(app.test_client(), headers={"Idempotency-Key": "flask"})

engine = create_engine("postgresql://")
pg_idempotency.fastapi.idempotency(engine, principal=lambda request: 42, **OPTIONS)
pg_idempotency.fastapi.protect(FastAPI(), engine, principal=lambda request: 42, **OPTIONS)

urlpatterns = [path("orders", lambda request: JsonResponse({}))]
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": database},
    IDEMPOTENCY_ATOMIC=True,
    IDEMPOTENCY_DATABASE_TIMEOUT=30,
    IDEMPOTENCY_KEY_FORMAT="text",
    IDEMPOTENCY_PRINCIPAL=lambda request: 42,
    MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="secret",
)
django.setup()
expect_replay(Client(HTTP_IDEMPOTENCY_KEY="django"), content_type="application/json")
