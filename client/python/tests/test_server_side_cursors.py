"""A server-side cursor sends a statement with each fetch,
so it shares the connection for longer.
"""

import contextlib

import django.db
import pytest
from database import effects, insert, new_key
from sqlalchemy import text

ROWS = 2000  # more than the first fetch of any driver gets
NUMBERS = f"SELECT generate_series(1, {ROWS})"
FAILS_LATE = f"SELECT 1 / ({ROWS} - n) FROM generate_series(1, {ROWS}) AS n"


@pytest.fixture(params=["flask", "fastapi-async"])
def kind(request):
    return request.param


def stream(session, query):
    return session.execute(text(query), execution_options={"stream_results": True})


def test_cursor_goes_on_after_another_session_has_failed(service, keyed):
    @service.handle
    def handler(context):
        with service.session() as reader, service.session() as other:
            rows = stream(reader, NUMBERS)
            with contextlib.suppress(Exception):
                other.execute(text("SELECT 1 / 0"))
            count = len(rows.all())
        context.write(f"{count} rows")

    assert (service.post(keyed).status, effects()) == (201, [f"{ROWS} rows"])


def test_failed_fetch_leaves_other_sessions_alone(service, keyed):
    @service.handle
    def handler(context):
        with service.session() as reader:
            with pytest.raises(Exception, match="division by zero"):
                stream(reader, FAILS_LATE).all()
            context.write("later")

    assert (service.post(keyed).status, effects()) == (201, ["later"])


def test_rollback_that_closes_the_cursor_of_another_session_fails_the_request(service, caplog):
    @service.handle
    def handler(context):
        with service.session() as writer, service.session() as reader:
            writer.execute(text(insert("undone")))
            rows = stream(reader, NUMBERS)
            writer.rollback()
            with contextlib.suppress(Exception):
                rows.all()
        context.write("rests on missing rows")

    assert (service.post().status, effects()) == (500, [])
    assert "closed a server-side cursor" in caplog.text


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("read", [list, lambda cursor: cursor.fetchall()], ids=["loop", "fetch"])
def test_view_goes_on_after_a_failed_fetch(service, read):
    @service.handle
    def handler(context):
        with pytest.raises(django.db.DataError), django.db.transaction.atomic():
            with django.db.connection.chunked_cursor() as cursor:
                cursor.execute(FAILS_LATE)
                read(cursor)
        with django.db.connection.chunked_cursor() as cursor:
            cursor.execute(NUMBERS)
            context.write(f"{len(read(cursor))} rows")

    assert (service.post(new_key()).status, effects()) == (201, [f"{ROWS} rows"])
