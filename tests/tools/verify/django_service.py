"""An application in Django, with its sessions in the database."""

import types

import django
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import JsonResponse
from django.urls import path


def sign_in(get_response):
    def middleware(request):
        is_guest = request.path.startswith("/guest")
        request.user = types.SimpleNamespace(
            pk=None if is_guest else 7, is_authenticated=not is_guest
        )
        return get_response(request)

    return middleware


def write(table="orders"):
    with connection.cursor() as cursor:
        cursor.execute(f"INSERT INTO {table} VALUES ('written')")


def basket(request, status=201):
    request.session["items"] = request.session.get("items", 0) + 1
    return JsonResponse({}, status=status)


def orders(request):
    write()
    return basket(request)


def two_statements(request):
    write()
    write()
    return JsonResponse({})


def two_transactions(request):
    for _ in range(2):
        with transaction.atomic():
            write()
    return JsonResponse({})


def one_transaction(request):
    with transaction.atomic():
        two_statements(request)
        return two_transactions(request)


VIEWS = basket, orders, two_statements, two_transactions, one_transaction
urlpatterns = [path(prefix + view.__name__, view) for view in VIEWS for prefix in ("", "guest/")]
urlpatterns.append(path("invalid", basket, {"status": 422}))


def create_app():
    if not settings.configured:
        settings.configure(
            SECRET_KEY="for tests",
            ROOT_URLCONF=__name__,
            ALLOWED_HOSTS=["*"],
            IDEMPOTENCY_ATOMIC=True,
            INSTALLED_APPS=["django.contrib.sessions"],
            DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "extension"}},
            MIDDLEWARE=[
                "django.contrib.sessions.middleware.SessionMiddleware",
                f"{__name__}.sign_in",
                "pg_idempotency.django.IdempotencyMiddleware",
            ],
        )
        django.setup()
        call_command("migrate", verbosity=0)
        with connection.cursor() as cursor:
            cursor.execute(
                "GRANT ALL ON django_session, django_migrations TO service"
            )  # as on the other tables
        connection.close()
    return get_wsgi_application()
