"""Uses the option max_body_values, which version 1.10 added to the Python package.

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
from pg_idempotency.django import IdempotencyMiddleware
from sqlalchemy import create_engine

OPTIONS: dict[str, Any] = {"key_format": "text", "atomic": True, "max_body_values": 1000}


def expect_limit(limit: int, client: Any, **request: Any) -> None:
    def status_for(values: int) -> int:
        body = str([0] * values)
        response = client.post("/orders", data=body, content_type="application/json", **request)
        return int(response.status_code)

    assert status_for(limit + 100) == 413
    assert status_for(limit - 100) == 200


app = Flask(__name__)
pg_idempotency.flask.idempotency(
    app, create_engine("postgresql://"), principal=lambda request: 42, **OPTIONS
)
app.post("/orders")(lambda: {})
expect_limit(1000, app.test_client(), headers={"Idempotency-Key": "flask"})

engine = create_engine("postgresql://")
pg_idempotency.fastapi.idempotency(engine, principal=lambda request: 42, **OPTIONS)
pg_idempotency.fastapi.protect(FastAPI(), engine, principal=lambda request: 42, **OPTIONS)


class GenerousMiddleware(IdempotencyMiddleware):
    max_body_values = 2000


urlpatterns = [path("orders", lambda request: JsonResponse({}))]
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": database},
    IDEMPOTENCY_ATOMIC=True,
    IDEMPOTENCY_KEY_FORMAT="text",
    IDEMPOTENCY_MAX_BODY_VALUES=1000,
    IDEMPOTENCY_PRINCIPAL=lambda request: 42,
    MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="secret",
)
django.setup()
expect_limit(1000, Client(HTTP_IDEMPOTENCY_KEY="setting"))
settings.MIDDLEWARE = [f"{__name__}.GenerousMiddleware"]
expect_limit(2000, Client(HTTP_IDEMPOTENCY_KEY="subclass"))
