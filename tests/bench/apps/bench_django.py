"""The service in Django. ../services.py describes its routes and its variables."""

import json
import os
from collections.abc import Callable
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path

View = Callable[[HttpRequest], HttpResponse]

WAY = os.environ["WAY"]
OURS = [] if WAY == "no key" else ["pg_idempotency.django.IdempotencyMiddleware"]
DATABASE = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": os.environ["PGDATABASE"],
    "CONN_MAX_AGE": None,
}

settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": DATABASE},
    IDEMPOTENCY_ATOMIC=WAY != "own commits",
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware", f"{__name__}.sign_in", *OURS],
    ROOT_URLCONF=__name__,
    SECRET_KEY="bench",
)


def sign_in(get_response: View) -> View:
    from django.contrib.auth.models import User

    def middleware(request: HttpRequest) -> HttpResponse:
        request.user = User(pk=request.META["HTTP_USER"])
        return get_response(request)

    return middleware


def view_of(statements: list[str], response: str) -> View:
    texts = [sql.replace("$1", "%s") for sql in statements]
    orders = json.loads(response)

    def view(request: HttpRequest) -> HttpResponse:
        sku = json.loads(request.body)["sku"]
        for sql in texts:
            with connection.cursor() as cursor:
                cursor.execute(sql, [sku])
                if cursor.description:
                    cursor.fetchall()
        return JsonResponse(orders, status=201, safe=False)

    return view


urlpatterns = []
for handler in json.loads(Path(os.environ["HANDLERS"]).read_text()):
    plain = view_of(handler["statements"], handler["response"])
    urlpatterns.append(path(f"autocommit/{handler['name']}", plain))
    urlpatterns.append(path(f"transaction/{handler['name']}", transaction.atomic(plain)))

application = get_wsgi_application()
