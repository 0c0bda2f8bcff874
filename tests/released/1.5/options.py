"""Uses the setting that version 1.5 added for Django.

Run by tests/released/run.sh in an empty database.
"""
import os
from typing import Any

import django
from django.conf import settings
from django.core.management import call_command
from django.http import JsonResponse
from django.test import Client
from django.urls import path


def create_order(request: Any) -> JsonResponse:
    return JsonResponse({}, status=201)


urlpatterns = [path("orders", create_order)]
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": database},
    IDEMPOTENCY_ATOMIC=True,
    IDEMPOTENCY_KEY_FORMAT="text",
    IDEMPOTENCY_PRINCIPAL=lambda request: 42,
    INSTALLED_APPS=["pg_idempotency"],
    MIDDLEWARE=["pg_idempotency.django.IdempotencyMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="secret",
)
django.setup()
call_command("migrate", verbosity=0)

client = Client(HTTP_IDEMPOTENCY_KEY="order-1")
first, retry = [client.post("/orders", content_type="application/json") for _ in range(2)]
assert (first.status_code, retry.status_code) == (201, 201)
assert retry["Idempotent-Replay"] == "true"
