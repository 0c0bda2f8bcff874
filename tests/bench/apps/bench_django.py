"""The service in Django. ../services.py describes its routes and its variables."""

import hashlib
import json
import math
import os
import sys
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path
from typing import Any
from unittest import mock

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path

View = Callable[[HttpRequest], HttpResponse]
Handler = Callable[[Any, HttpRequest], HttpResponse]  # it gets a connection

WAY = os.environ["WAY"]
LIBRARY = os.environ["LIBRARY"]
KEYS = {
    "no key": [],
    "function": [],
    "one transaction": ["pg_idempotency.django.IdempotencyMiddleware"],
    "own commits": ["pg_idempotency.django.IdempotencyMiddleware"],
    "SQL by hand": [f"{__name__}.by_hand"],
    "Redis": ["idempotency_key.middleware.IdempotencyKeyMiddleware"],
}[WAY]
DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": os.environ["PGDATABASE"],
    "CONN_MAX_AGE": None,
}
CACHE = {
    "BACKEND": "django.core.cache.backends.redis.RedisCache",
    "LOCATION": f"unix://{os.environ.get('REDIS_SOCKET')}",
}
# For django-idempotency-key, at its cheapest.
REDIS_SETTINGS = {
    "CACHES": {"default": CACHE},
    "IDEMPOTENCY_KEY": {
        "CONFLICT_STATUS_CODE": None,
        "LOCK": {"ENABLE": False},
        "STORAGE": {"CLASS": "idempotency_key.storage.CacheKeyStorage"},
    },
}

if LIBRARY == "Django with psycopg 2":
    sys.modules["psycopg"] = None  # Django would prefer it
# As behind a pooler. A package without that module never prepares.
if LIBRARY == "Django with nothing prepared" and find_spec("pg_idempotency._sql.prepared"):
    mock.patch("pg_idempotency._sql.prepared.CALLS_BEFORE_PREPARING", math.inf).start()

settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": DATABASE},
    IDEMPOTENCY_ATOMIC=WAY != "own commits",
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware", f"{__name__}.sign_in", *KEYS],
    ROOT_URLCONF=__name__,
    SECRET_KEY="bench",
    **(REDIS_SETTINGS if WAY == "Redis" else {}),
)


def sign_in(get_response: View) -> View:
    from django.contrib.auth.models import User

    def middleware(request: HttpRequest) -> HttpResponse:
        request.user = User(pk=request.META["HTTP_USER"])
        return get_response(request)

    return middleware


def by_hand(get_response: View) -> View:
    """It has no savepoints, and no rules for statuses or headers."""

    def middleware(request: HttpRequest) -> HttpResponse:
        if connection.connection is None:
            for name in ("CLAIM", "FIND", "STORE"):
                connection.cursor().execute(f"PREPARE {name} AS {os.environ['SQL_' + name]}")
        cursor = connection.connection.cursor()
        ids = [request.META["HTTP_USER"], request.META["HTTP_IDEMPOTENCY_KEY"]]
        digest = hashlib.sha256(request.path.encode() + request.body).digest()
        cursor.execute("BEGIN; EXECUTE claim(%s, %s, %s)", [*ids, digest]).nextset()
        if cursor.rowcount == 0:
            row = cursor.execute("EXECUTE find(%s, %s, %s); ROLLBACK", [*ids, digest]).fetchone()
            return (
                HttpResponse(row[0], "application/json", 201) if row else HttpResponse(status=422)
            )
        response = get_response(request)
        cursor.execute("EXECUTE store(%s, %s, %s); COMMIT", [*ids, response.content.decode()])
        return response

    return middleware


def handler_of(statements: list[str], response: str) -> Handler:
    texts = [sql.replace("$1", "%s") for sql in statements]
    orders = json.loads(response)

    def handler(database: Any, request: HttpRequest) -> HttpResponse:
        sku = json.loads(request.body)["sku"]
        for sql in texts:
            with database.cursor() as cursor:
                cursor.execute(sql, [sku])
                if cursor.description:
                    cursor.fetchall()
        return JsonResponse(orders, status=201, safe=False)

    return handler


def view_on_psycopg(handler: Handler) -> View:
    """Django only serves HTTP here, and the connections come from psycopg's own pool."""
    from keyed_request import Request, Response, keyed_request
    from psycopg_pool import ConnectionPool

    size = int(os.environ["CONNECTIONS"])
    pool = ConnectionPool(min_size=0, max_size=size, kwargs={"autocommit": True}, open=True)

    def without_key(request: HttpRequest) -> HttpResponse:
        with pool.connection() as database:
            return handler(database, request)

    def with_key(request: HttpRequest) -> HttpResponse:
        def run(database: Any) -> Response:
            response = handler(database, request)
            return Response(response.status_code, response.headers, response.content)

        user, key = request.META["HTTP_USER"], request.META["HTTP_IDEMPOTENCY_KEY"]
        keyed = Request(user, key, "order", "POST", request.get_full_path(), request.body)
        status, headers, body = keyed_request(pool.connection, keyed, run)
        return HttpResponse(body, status=status, headers=headers)

    return without_key if WAY == "no key" else with_key


def view_of(handler: Handler) -> View:
    if LIBRARY == "psycopg":
        return view_on_psycopg(handler)
    return lambda request: handler(connection, request)


urlpatterns = []
for handler in json.loads(Path(os.environ["HANDLERS"]).read_text()):
    plain = view_of(handler_of(handler["statements"], handler["response"]))
    urlpatterns.append(path(f"autocommit/{handler['name']}", plain))
    urlpatterns.append(path(f"transaction/{handler['name']}", transaction.atomic(plain)))

application = get_wsgi_application()
