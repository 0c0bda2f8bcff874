"""A statement that only sets something, outside of a transaction, lasts for the request."""

import contextlib

import django.db
import django.test
import pytest
import sqlalchemy
from database import effects, insert, new_key, sql
from django.contrib.sessions.models import Session
from services import WITH_SQLALCHEMY, Response
from ways import autocommit_of, transaction_of

# The statement, the name of its setting, and the value.
SETTINGS = {
    "role": ("SET LOCAL ROLE pg_monitor", "role", "pg_monitor"),
    "path": ("SELECT set_config('search_path', 'pg_catalog', true)", "search_path", "pg_catalog"),
    "timeout": ("/* a */ set local statement_timeout = '77s';", "statement_timeout", "77s"),
    "own": (
        "SELECT pg_catalog.set_config('app.a', '1', true), set_config('app.b', lower('B'), true)",
        "app.b",
        "b",
    ),
}


def value_of(name):
    return f"SELECT coalesce(current_setting('{name}', true), '')"


def set_alone(service, statement):
    with autocommit_of(service) as execute:
        execute(statement)


@pytest.mark.parametrize("setting", SETTINGS)
def test_setting_outlasts_later_transactions_and_ends_with_the_request(service, setting):
    statement, name, value = SETTINGS[setting]
    seen = []

    @service.handle
    def handler(context):
        seen.append(context.execute(value_of(name)))
        context.write(service.runs)
        set_alone(service, statement)
        seen.append(context.execute(value_of(name)))
        with contextlib.suppress(Exception), transaction_of(service) as execute:
            execute("SELECT 1 / 0")
        seen.append(context.execute(value_of(name)))

    key = new_key()
    responses = [service.post(one) for one in (key, key, new_key())]
    assert [(one.status, one.is_replay) for one in responses] == [
        (201, False),
        (201, True),
        (201, False),
    ]
    assert seen[0] != value and seen == [seen[0], value, value] * 2
    assert effects() == ["1", "2"]


def test_setting_of_a_transaction_gives_way_to_that_of_the_request(service):
    @service.handle
    def handler(context):
        set_alone(service, "SET LOCAL app.tenant = 'request'")
        with transaction_of(service) as execute:
            execute("SET LOCAL app.tenant = 'transaction'")
            execute(insert(execute(value_of("app.tenant"))))
        context.write(context.execute(value_of("app.tenant")))

    assert (service.post().status, effects()) == (201, ["request", "transaction"])


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_setting_in_a_text_that_also_writes_ends_with_that_text(service):
    @service.handle
    def handler(context):
        set_alone(service, f"SET LOCAL app.tenant = 'a'; {insert('order')}")
        context.write("tenant " + context.execute(value_of("app.tenant")))

    assert (service.post().status, effects()) == (201, ["order", "tenant "])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_setting_outlasts_the_rollback_of_a_session_that_began_earlier(service):
    @service.handle
    def handler(context):
        with service.session() as session:
            session.execute(sqlalchemy.text(insert("undone")))
            set_alone(service, "SET LOCAL app.tenant = 'a'")
        context.write(context.execute(value_of("app.tenant")))

    assert (service.post().status, effects()) == (201, ["a"])


@pytest.mark.parametrize("kind", ["flask"])
def test_connection_without_begin_is_a_transaction_only_in_sqlalchemy_2(service):
    @service.handle
    def handler(context):
        with service.engine.connect() as connection:
            connection.exec_driver_sql("SET LOCAL app.tenant = 'a'")
        context.write(context.execute(value_of("app.tenant")))

    tenant = "a" if sqlalchemy.__version__.startswith("1.") else ""
    assert (service.post().status, effects()) == (201, [tenant])


@pytest.mark.parametrize("status", [201, 409])
def test_role_cannot_keep_the_response_from_being_stored(service, status):
    @service.handle
    def handler(context):
        set_alone(service, "SET LOCAL ROLE pg_monitor")
        with contextlib.suppress(LookupError), transaction_of(service) as execute:
            execute("RESET ROLE")
            raise LookupError
        assert context.execute("SELECT current_user") == "pg_monitor"
        return Response(status)

    key = new_key()
    assert (service.post(key).status, service.post(key).is_replay) == (status, True)


@pytest.mark.parametrize("kind", ["django"])
def test_setting_does_not_reach_the_test_case_around_the_request(service):
    service.handle(lambda context: set_alone(service, "SET LOCAL ROLE pg_monitor"))
    with django.db.transaction.atomic():
        assert (service.post().status, service.execute(value_of("role"))) == (201, "none")


@pytest.mark.parametrize("kind", ["django"])
def test_role_cannot_keep_the_session_from_being_saved(service, request):
    with django.db.connection.schema_editor() as editor:
        editor.create_model(Session)
    request.addfinalizer(lambda: sql("DROP TABLE django_session"))

    @service.handle
    def handler(context):
        set_alone(service, "SET LOCAL ROLE pg_monitor")
        context.request.session["items"] = 1

    middleware = {"prepend": "django.contrib.sessions.middleware.SessionMiddleware"}
    with django.test.modify_settings(MIDDLEWARE=middleware):
        assert (service.post().status, Session.objects.count()) == (201, 1)
