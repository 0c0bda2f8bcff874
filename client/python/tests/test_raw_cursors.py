"""The helpers of the driver accept the cursor that a handler gets."""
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
