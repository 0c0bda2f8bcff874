"""A Django project in one file, with one keyed route: python django_project.py runserver."""

import json
import sys

from django.conf import settings
from django.core.management import execute_from_command_line
from django.db import connection
from django.http import HttpRequest, JsonResponse
from django.urls import path
from pg_idempotency.django import IdempotencyMiddleware


class Keyed(IdempotencyMiddleware):
    atomic = True
    key_format = "text"

    def principal(self, request: HttpRequest) -> str:
        return "the only user"


def create_order(request: HttpRequest) -> JsonResponse:
    order = json.loads(request.body)
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders VALUES (%(sku)s, %(quantity)s)", order)
    return JsonResponse(order, status=201)


urlpatterns = [path("orders", create_order)]
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["__main__.Keyed"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop"}},
)
execute_from_command_line(sys.argv)
