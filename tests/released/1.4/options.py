"""Uses the settings that version 1.4 added for Django.

Run by tests/released/run.sh in an empty database.
"""
import os
from typing import Any

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.http import JsonResponse
from django.test import Client
from django.urls import path


def get_user(request: Any) -> object:
    return request.headers["User"]


def create_order(request: Any) -> JsonResponse:
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders DEFAULT VALUES")
    return JsonResponse({}, status=502)


urlpatterns = [path("orders", create_order)]
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": database},
    IDEMPOTENCY_ATOMIC=False,
    IDEMPOTENCY_PRINCIPAL=f"{__name__}.get_user",
    INSTALLED_APPS=["pg_idempotency"],
    MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="secret",
)
django.setup()
call_command("migrate", verbosity=0)

with connection.cursor() as cursor:
    cursor.execute("CREATE TABLE orders ()")

client = Client(HTTP_IDEMPOTENCY_KEY="01890a5d-ac96-7b7c-8f89-37c3d0a6c001")
first, retry, other = [
    client.post("/orders", content_type="application/json", HTTP_USER=user) for user in "aab"
]
assert (first.status_code, retry.status_code, other.status_code) == (502, 409, 502)
assert b"outcome_unknown" in retry.content

with connection.cursor() as cursor:
    cursor.execute("SELECT count(*) FROM orders")
    assert cursor.fetchone() == (2,)
