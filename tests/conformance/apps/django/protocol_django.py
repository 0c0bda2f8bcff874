"""The service of tests/conformance/protocol/README.md on Django.

gunicorn --threads 64 protocol_django:app
"""

import contextlib
import os
import sys

import django
import failover_settings
import monitoring
from django.conf import settings

settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": os.environ["PGDATABASE"],
            "ATOMIC_REQUESTS": os.environ.get("SERVICE") == "django_atomic",
            # A failover needs connections that outlast their requests.
            "CONN_MAX_AGE": None if failover_settings.SECONDS else 0,
            "OPTIONS": failover_settings.LIBPQ,
        }
    },
    IDEMPOTENCY_DATABASE_TIMEOUT=failover_settings.LIBRARY_TIMEOUT,
    MIDDLEWARE=[
        "native_django.Outer",
        f"{__name__}.preparing",
        f"{__name__}.in_outer_transaction",
        f"{__name__}.Both",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="tests",
)
monitoring.start("Django", "Psycopg")
django.setup()

from django.core.signals import got_request_exception
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpResponse
from django.urls import path
from native_django import native
from protocol_script import ANY_OPTIONS, ANY_ROUTES, ROUTES, RULES, Script, for_route, location
from protocol_script import announcing_responses

from pg_idempotency.django import IdempotencyMiddleware


def preparing(get_response):
    """Django closes the connection after each request, so there is nothing to reset."""

    def middleware(request):
        if "Prepare" in request.headers:
            connection.cursor().execute(request.headers["Prepare"])
        return get_response(request)

    return middleware


def in_outer_transaction(get_response):
    def middleware(request):
        if "Outer" not in request.headers:
            return get_response(request)
        with transaction.atomic():
            response = get_response(request)
            if request.headers["Outer"] == "commit":
                return response
            transaction.set_rollback(True)
        return HttpResponse(status=500)

    return middleware


class Keyed(IdempotencyMiddleware):
    def principal(self, request):
        return getattr(request, "late_user", None) or request.headers.get("User")

    def guest(self, request):
        return request.headers.get("Guest")

    def tenant(self, request):
        return request.headers.get("Tenant")

    def location(self, request):
        return location(request.path)


class Both(Keyed):
    """Hands the paths under /any/ to a second instance. Its hooks for views serve both."""

    routes = RULES | {"/native/own/*": {"atomic": False}}
    atomic = True

    def __init__(self, get_response):
        super().__init__(get_response)
        self._second = type("Second", (Keyed,), ANY_OPTIONS)(get_response)

    def __call__(self, request):
        respond = self._second if request.path.startswith("/any/") else super().__call__
        return respond(request)


class DjangoScript(Script):
    def __init__(self, request, route):
        super().__init__(request.idempotency, route, request.headers["Script"])

    def execute(self, statement):
        needs_block = statement.startswith("SAVEPOINT")  # as it does without a key
        block = transaction.atomic() if needs_block else contextlib.nullcontext()
        with block, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def transaction(self):
        return transaction.atomic()

    def in_thread(self, function):
        def run():
            with contextlib.closing(connection):  # each thread has its own
                function()

        return super().in_thread(run)


def view_of(route):
    def view(request):
        request.late_user = request.headers.get("Late-User")
        body, status, headers = DjangoScript(request, route).respond()
        response = HttpResponse(body, status=status)
        del response["Content-Type"]
        for name, value in headers:
            if name.lower() == "set-cookie":
                response.cookies.load(value)
            else:
                response[name] = f"{response[name]}, {value}" if name in response else value
        return response

    if "own" in route:  # these handlers have to commit by themselves
        view = transaction.non_atomic_requests(view)
    return for_route(route, view)


def change_password(request):
    settings.DATABASES["default"]["PASSWORD"] = request.headers["Password"]
    return HttpResponse(status=204)


def leave_old_primary(**_):
    if failover_settings.is_read_only(sys.exc_info()[1].__cause__):
        connection.close()


urlpatterns = [path(route, view_of(route)) for route in ROUTES + ANY_ROUTES]
urlpatterns += [path("native/<kind>", native), path("native/own/<kind>", native)]
if failover_settings.SECONDS:
    urlpatterns.append(path("password", change_password))
    got_request_exception.connect(leave_old_primary)
app = announcing_responses(get_wsgi_application())
