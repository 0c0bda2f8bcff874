"""The cursor that a handler gets works with the helpers of the driver, and with COPY."""

import contextlib
import importlib

import django.db
import pytest
from database import effects


@contextlib.contextmanager
def raw_cursor(service, kind):
    if kind == "django":
        with django.db.connection.cursor() as cursor:
            yield cursor.cursor
    else:
        with service.engine.begin() as connection:
            yield connection.connection.cursor()


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_composed_statement_becomes_text(service, kind, keyed):
    @service.handle
    def handler(context):
        with raw_cursor(service, kind) as cursor:
            driver = type(cursor.connection).__module__.split(".")[0]
            sql = importlib.import_module(f"{driver}.sql")
            statement = sql.SQL("INSERT INTO {} VALUES ({})")
            composed = statement.format(sql.Identifier("effects"), sql.Literal("composed"))
            cursor.execute(composed.as_string(cursor))

    assert (service.post(keyed).status, effects()) == (201, ["composed"])


def leave_copy_unfinished(cursor, statement):
    with contextlib.suppress(Exception):
        cursor.execute(statement)  # both drivers refuse it only after the server has begun


def stop_reading_copy(cursor, statement):
    class Full:
        def write(self, data):
            raise OSError("the disk is full")

    with contextlib.suppress(OSError):
        if hasattr(cursor, "copy_expert"):  # psycopg 2
            cursor.copy_expert(statement, Full())
        else:
            with cursor.copy(statement) as copy:
                Full().write(copy.read())


@pytest.mark.parametrize("kind", ["django", "flask"])
@pytest.mark.parametrize(
    "accident, statement",
    [
        (leave_copy_unfinished, "COPY effects FROM STDIN"),
        (leave_copy_unfinished, "COPY (SELECT generate_series(1, 100000)) TO STDOUT"),
        (stop_reading_copy, "COPY (SELECT generate_series(1, 100000)) TO STDOUT"),
    ],
)
def test_unfinished_copy_does_not_spoil_later_requests(service, kind, keyed, accident, statement):
    @service.handle
    def handler(context):
        context.write(service.runs)
        if service.runs == 1:
            with raw_cursor(service, kind) as cursor:
                accident(cursor, statement)

    first = service.post(keyed).status
    if kind == "django":
        django.db.connection.close_if_unusable_or_obsolete()  # as at the end of a real request
    assert [service.post().status for _ in range(2)] == [201, 201]
    assert first != 201 or effects() == ["1", "2", "3"]
