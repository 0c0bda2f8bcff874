"""Views of Django that do something unusual."""

import itertools
import types
import uuid

import pytest
from asgiref.sync import sync_to_async
from database import new_key
from django.db import DatabaseError, connection, transaction
from django.http import Http404, JsonResponse, StreamingHttpResponse
from django.test import Client, override_settings
from django.urls import path

import pg_idempotency


def sql(statement, *values):
    """The first column of the result, on the connection of Django."""
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return [row[0] for row in cursor.fetchall()] if cursor.description else []


def effects():
    return sql(
        "WITH gone AS (DELETE FROM effects RETURNING name) SELECT name FROM gone ORDER BY name"
    )


# The user has a number, and no row in the table principals.
USER = types.SimpleNamespace(pk=42, is_authenticated=True)
handled, committed, called = [], [], []


def log_in(get_response):
    def middleware(request):
        request.user = USER
        return get_response(request)

    return middleware


def view(request, kind):
    handled.append(request.idempotency.key("charge"))
    sql("INSERT INTO effects VALUES (%s)", kind)
    transaction.on_commit(lambda: committed.append(kind))
    request.idempotency.on_commit(lambda: called.append(kind))
    if kind == "missing":
        raise Http404
    if kind == "bug":
        raise ValueError("a bug")
    if kind == "endless":
        return StreamingHttpResponse(itertools.repeat(b"x" * 2**20))
    if kind == "model":
        try:
            with transaction.mark_for_rollback_on_error():  # as a model does it
                sql("SELECT 1 / 0")
        except DatabaseError:
            with transaction.atomic():
                sql("INSERT INTO effects VALUES (%s)", "after")
    if kind == "batch":  # the whole block is undone, as without a key
        try:
            with transaction.atomic(savepoint=False):
                sql("INSERT INTO effects VALUES (%s)", "undone")
                sql("SELECT 1 / 0")
        except DatabaseError:
            sql("INSERT INTO effects VALUES (%s)", "after")
    if kind == "many":
        for _ in range(60):
            sql("INSERT INTO effects VALUES (%s)", kind)
        if request.GET:
            raises(DatabaseError, sql, "INSERT INTO missing VALUES (1)")
    return JsonResponse({"id": str(uuid.uuid4())}, status=201)


async def async_view(request):
    return await sync_to_async(view)(request, "async")


urlpatterns = [path("async", async_view), path("<str:kind>", view)]


@pytest.fixture(scope="module", autouse=True)
def project(own_database):
    middleware = [
        "django.middleware.csrf.CsrfViewMiddleware",
        f"{__name__}.log_in",
        "pg_idempotency.django.IdempotencyMiddleware",
    ]
    with override_settings(
        ROOT_URLCONF=__name__, MIDDLEWARE=middleware, DEBUG_PROPAGATE_EXCEPTIONS=True
    ):
        yield


def post(kind, key=None, client=None):
    handled.clear()
    committed.clear()
    called.clear()
    return (client or Client()).post(
        f"/{kind}", {}, "application/json", **{"HTTP_IDEMPOTENCY_KEY": key} if key else {}
    )


def raises(error, function, *arguments):
    try:
        function(*arguments)
    except error:
        return True


def test_django_async_view():
    key = new_key()
    assert post("async", key).content == post("async", key).content and effects() == ["async"]


def test_django_in_the_transaction_of_a_test_case():
    key = new_key()
    with transaction.atomic():
        assert post("order", key).content == post("order", key).content and effects() == ["order"]
        transaction.set_rollback(True)
    assert not sql("SELECT 1 FROM idempotency_keys WHERE key = %s", key)


def test_django_error_page_becomes_a_problem():
    key = new_key()
    first, replay = post("missing", key), post("missing", key)
    assert (
        first.status_code == 404
        and first.json()["code"] == "not_found"
        and first.content == replay.content
    )
    assert not effects() and not committed


def test_django_bug_runs_once_and_goes_on():
    for kind, error in [("bug", ValueError), ("endless", TypeError)]:
        assert raises(error, post, kind, new_key()) and len(handled) == 1 and not effects()


def test_django_view_goes_on_after_an_error():
    assert post("batch", new_key()).status_code == 201 and effects() == ["after", "batch"]
    assert post("model", new_key()).status_code == 201 and effects() == ["after", "model"]
    assert post("many", new_key()).status_code == 201 and len(effects()) == 61
    assert raises(RuntimeError, post, "many?fail", new_key()) and not effects()


def test_django_refused_jobs_do_not_run():
    for key in new_key(), None:
        post("order", key)
        assert called == ["order"]
        post("missing", key and new_key())
        assert not called
    effects()


def test_missing_function_is_an_error_that_says_what_to_do():
    sql("ALTER FUNCTION idempotency_open RENAME TO renamed")
    try:
        post("order", new_key())
    except RuntimeError as error:
        assert "manage.py migrate" in str(error) and not handled
    else:
        raise AssertionError("no error")
    finally:
        sql("ALTER FUNCTION renamed RENAME TO idempotency_open")


def test_django_refusal_of_another_middleware_is_not_stored():
    key = new_key()
    assert post("order", key, Client(enforce_csrf_checks=True)).status_code == 403 and not handled
    assert post("order", key).status_code == 201 and effects() == ["order"]


def test_observers_get_events():
    events = []
    pg_idempotency.observers.append(events.append)
    key = new_key()
    post("order", key), post("order", key)
    pg_idempotency.observers.clear()
    assert (
        [event.kind for event in events] == ["started", "stored", "replayed"]
        and events[0].action == "POST /<str:kind>"
        and effects()
    )
