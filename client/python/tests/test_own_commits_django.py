"""Own commits with the parts of Django: hooks, aliases, threads, cursors and the driver."""

# flake8: noqa: F811
import contextlib
import json
import unittest

import manual
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from database import effects, insert, new_key, sql
from django.db import OperationalError, connection, connections, transaction
from django.db.backends.signals import connection_created
from django.test import TestCase, override_settings
from own_commits import UNKNOWN, code_of, is_spent_by, service  # noqa: F401
from random_handlers.interpreters import copy_with_psycopg
from services import Response

from pg_idempotency.django import idempotent


@pytest.fixture(scope="module", autouse=True)
def tables(own_database):
    sql("CREATE TABLE written (number integer)")


@pytest.fixture
def kind():
    return "django"


@pytest.fixture
def alias(monkeypatch):
    """Returns a function that adds an alias for one test."""
    added = []

    def add(name, **settings):
        monkeypatch.setitem(connections.settings, name, {**connection.settings_dict, **settings})
        added.append(name)
        return connections[name]

    yield add
    for name in added:
        connections[name].close()
        del connections[name]


def test_response_has_the_writes_of_on_commit(service):
    @service.handle
    def handler(context):
        with transaction.atomic():
            context.write("new")
            transaction.on_commit(lambda: context.execute("UPDATE effects SET name = 'confirmed'"))
        return Response(201, text=json.dumps(context.execute("SELECT name FROM effects")))

    assert service.post().text == '"confirmed"'


@pytest.mark.parametrize("block", [contextlib.nullcontext, transaction.atomic])
def test_hook_of_django_marks(service, block):
    emails = []

    def work(context):
        with block():
            transaction.on_commit(lambda: emails.append("sent"))

    assert (is_spent_by(service, work), emails) == (True, ["sent"])


def test_hook_that_is_rolled_back_does_not_mark(service):
    def work(context):
        with transaction.atomic():
            transaction.on_commit(lambda: None)
            transaction.set_rollback(True)

    assert not is_spent_by(service, work)


def test_retry_runs_after_an_exception_under_atomic_requests(service, monkeypatch):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    service.handle(lambda context: context.write("order") or 1 / (service.runs - 1) and None)
    key = new_key()
    assert [service.post(key).status for _ in range(3)] == [500, 201, 201]
    assert (service.runs, effects()) == (2, ["order"])


def names_in_readme(label, **names):
    """Runs the example with this label, and returns its variables."""
    exec(manual.example(label), names)
    return names


def test_view_of_the_readme_charges_once(start):
    charges = []
    pay = names_in_readme("python-mark-effect", charge_card=charges.append)["pay"]
    assert is_spent_by(start("django", atomic=False), lambda context: pay(context.request))
    assert len(charges) == 1


def test_function_for_rules_keeps_a_secret(start):
    service, key = start("django"), new_key()
    service.handle(lambda context: context.write("token"))

    def rules_of(request):
        return {"one_time_secret": True} if b"appCreate" in request.body else None

    with override_settings(IDEMPOTENCY_ROUTES=rules_of):
        assert [service.post(key, b'"appCreate"').status for _ in range(2)] == [201, 409]


@pytest.mark.parametrize("is_write", [False, True])
@pytest.mark.parametrize("database", ["same", "other", "sqlite"])
def test_write_through_another_alias_marks(service, alias, tmp_path, database, is_write):
    settings = {
        "same": {},
        "other": {"NAME": "postgres"},
        "sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": tmp_path / "db", "OPTIONS": {}},
    }
    second = alias("second", **settings[database])
    second.cursor().execute("CREATE TEMPORARY TABLE notes (note text)")
    statement = "INSERT INTO notes VALUES ('a')" if is_write else "SELECT upper(note) FROM notes"
    assert is_spent_by(service, lambda context: second.cursor().execute(statement)) == is_write


@pytest.fixture(scope="module")
def older_database(own_database):
    """It lacks the function that came with PostgreSQL 13."""
    sql("CREATE DATABASE older")
    sql("ALTER FUNCTION pg_current_xact_id_if_assigned RENAME TO added_in_13", database="older")
    sql("CREATE TABLE notes (note text)", database="older")
    return "older"


@pytest.mark.parametrize("block", [lambda _: contextlib.nullcontext(), transaction.atomic])
@pytest.mark.parametrize(
    "statement, is_write",
    [("TABLE notes", False), ("SELECT now()", False), ("INSERT INTO notes VALUES ('a')", True)],
)
def test_older_second_database_works(service, alias, older_database, block, statement, is_write):
    older = alias("older", NAME=older_database)

    def work(context):
        with block("older"):
            older.cursor().execute(statement)

    assert is_spent_by(service, work) == is_write


def test_full_server_that_the_view_catches_is_not_the_final_answer(service, alias):
    sql("CREATE ROLE crowded LOGIN CONNECTION LIMIT 0")
    crowded = alias("crowded", USER="crowded")

    @service.handle
    def handler(context):
        with pytest.raises(OperationalError, match="too many connections"):
            crowded.cursor()
        return Response(400)

    key = new_key()
    assert ([service.post(key).status for _ in range(2)], service.runs) == ([400, 400], 2)


def test_replica_sees_the_rows_of_the_view(service, alias):
    replica = alias("replica", OPTIONS={"options": "-c default_transaction_read_only=on"})

    @service.handle
    def handler(context):
        with replica.cursor() as cursor:
            cursor.execute("SELECT upper(name) FROM effects")
            context.write("order")
            cursor.execute("SELECT name FROM effects")
            return Response(201, text=json.dumps(cursor.fetchone()[0]))

    assert service.post().text == '"order"'


@pytest.mark.parametrize("thread_sensitive", [True, False])
def test_write_in_a_thread_of_asgiref_marks(service, thread_sensitive):
    def write(context):
        context.write("order")
        connection.close()

    async def view(context):
        await sync_to_async(write, thread_sensitive=thread_sensitive)(context)

    assert (is_spent_by(service, async_to_sync(view)), effects()) == (True, ["order"])


def read_with_a_held_cursor(cursor):
    with connection.chunked_cursor() as held:
        held.execute("SELECT name FROM effects")
        held.fetchmany(10)


def write_with_the_driver(native):
    native.cursor().execute(insert("order"))
    native.commit()


WAYS = {
    "held cursor": (read_with_a_held_cursor, False),
    "connection": (lambda cursor: write_with_the_driver(connection.connection), True),
    "connection of a cursor": (lambda cursor: write_with_the_driver(cursor.connection), True),
    "cursor of the driver": (lambda cursor: cursor.cursor.execute(insert("order")), True),
    "executemany": (
        lambda cursor: cursor.executemany("INSERT INTO effects VALUES (%s)", [["a"]]),
        True,
    ),
    "copy": (lambda cursor: copy_with_psycopg(cursor, [1]), True),
    "several statements": (lambda cursor: cursor.execute(f"SELECT 1; {insert('a')}"), True),
}


@pytest.mark.parametrize("block", [contextlib.nullcontext, transaction.atomic])
@pytest.mark.parametrize("way", WAYS)
def test_each_way_to_write_marks(service, way, block):
    use, is_spent = WAYS[way]

    def work(context):
        with block(), connection.cursor() as cursor:
            use(cursor)

    assert is_spent_by(service, work) == is_spent


def host_for_a_monitor(execute, statement, values, many, context):
    """As Sentry does around each statement."""
    for native in (context["cursor"].connection, context["connection"].connection):
        if hasattr(native, "get_dsn_parameters"):
            native.get_dsn_parameters()
        assert native.info.host
    return execute(statement, values, many, context)


@pytest.mark.parametrize("block", [contextlib.nullcontext, transaction.atomic])
def test_monitor_that_looks_at_the_connection_neither_marks_nor_connects(service, block):
    connected = []

    def receiver(**_):
        connected.append(True)

    def work(context):
        connection_created.connect(receiver)
        with connection.execute_wrapper(host_for_a_monitor), block():
            context.execute("SELECT count(*) FROM effects")
        connection_created.disconnect(receiver)

    assert (is_spent_by(service, work), connected) == (False, [])


def test_wrapper_that_writes_with_the_driver_marks_and_is_named(service, caplog):
    def audit(execute, statement, values, many, context):
        write_with_the_driver(context["cursor"].connection)
        return execute(statement, values, many, context)

    def work(context):
        with connection.execute_wrapper(audit):
            context.execute("SELECT 1")

    assert (is_spent_by(service, work), effects()) == (True, ["order"])
    assert f"{__name__} used the connection of the driver" in caplog.text


def test_receiver_of_connection_created_does_not_mark(service):
    def receiver(connection, **_):
        connection.connection.cursor().execute("SET application_name = 'shop'")

    def work(context):
        connection.close()
        context.execute("SELECT 1")

    connection_created.connect(receiver)
    try:
        assert not is_spent_by(service, work)
    finally:
        connection_created.disconnect(receiver)


def test_plain_read_needs_a_further_round_trip_only_with_psycopg_2(proxy, service):
    @service.handle
    def handler(context):
        context.execute("SELECT 1")  # the first read looks for Citus
        proxy.watch()
        assert context.execute("SELECT count(*) FROM effects") == 0
        return Response(201, text=str(len(proxy.sent)))

    assert service.post().text == ("2" if connection.Database.__name__ == "psycopg2" else "1")


def test_key_is_closed_if_the_view_keeps_another_role(service):
    service.handle(lambda context: context.write("order") or context.execute("SET ROLE pg_monitor"))
    key = new_key()
    assert service.post(key).status == 201
    connection.close()
    assert service.post(key).is_replay


def test_decorator_has_own_commits(service):
    decorator = idempotent(lambda request: "someone")
    service.add_route(lambda context: context.write("order") or Response(500), decorator)
    key = new_key()
    assert (service.post(key).status, code_of(service.post(key))) == (500, UNKNOWN)


def test_view_inside_of_a_test_case_is_one_transaction(service, caplog):
    service.handle(lambda context: context.write("order"))
    key = new_key()

    class Case(TestCase):
        def runTest(self):
            assert [service.post(key).is_replay for _ in range(2)] == [False, True]

    assert unittest.TestSuite([Case()]).run(unittest.TestResult()).wasSuccessful()
    assert (effects(), sql("SELECT key FROM idempotency_keys")) == ([], [])
    assert "use a TransactionTestCase" in caplog.text
