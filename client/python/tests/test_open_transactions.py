"""With own commits, earlier middleware commits the handler's writes only after the response."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from database import effects, insert, new_key, sql
from django.db import connection
from own_commits import PAGE
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import Column, Text, text
from sqlalchemy.orm import declarative_base
from sqlalchemy.util import greenlet_spawn

Start = Callable[..., Any]
WARNING = "before it had committed its writes"
REDIRECT = Response(303, {"Location": "/thanks"}, "")  # it is stored only with a mark


class Effect(declarative_base()):  # type: ignore[misc]
    __tablename__ = "effects"
    name = Column(Text, primary_key=True)


@pytest.fixture(scope="module", autouse=True)
def function(own_database: None) -> None:
    sql(f"CREATE FUNCTION place_order() RETURNS void AS $$ {insert('order')} $$ LANGUAGE sql")


@contextlib.contextmanager
def transaction_of_middleware(way: str) -> Iterator[None]:
    connection.cursor().execute("BEGIN") if way == "BEGIN" else connection.set_autocommit(False)
    try:
        yield
        connection.cursor().execute("COMMIT")
    finally:
        connection.close()


@pytest.mark.parametrize("is_marked", [False, True])
@pytest.mark.parametrize("statement", [insert("order"), "SELECT place_order()"])
@pytest.mark.parametrize("way", ["BEGIN", "set_autocommit"])
def test_open_write_in_django_marks_and_is_named(
    start: Start, way: str, statement: str, is_marked: bool, caplog: Any
) -> None:
    service, key = start("django", atomic=False), new_key()

    @service.handle
    def handler(context: Any) -> Response:
        if is_marked:
            context.mark_effect()
        context.execute(statement)
        return REDIRECT

    for _ in range(2):
        with transaction_of_middleware(way):
            assert service.post(key).status == 303
    assert (effects(), caplog.text.count(WARNING)) == (["order"], 1)


def test_open_read_in_django_is_not_named(start: Start, caplog: Any) -> None:
    service = start("django", atomic=False)
    service.handle(lambda context: context.execute("SELECT now()") and None)
    with transaction_of_middleware("set_autocommit"):
        assert service.post().status == 201
    assert WARNING not in caplog.text


def with_open_session(start: Start, kind: str) -> tuple[Any, Any, Callable[[Any], Any]]:
    """Returns a service, the session of its authentication, and a way to call that session."""

    def authenticate() -> str:
        session.execute(text("SELECT 1"))
        return "someone"

    def call(function: Any) -> Any:
        return service.wait_for(greenlet_spawn(function)) if is_async else function()

    is_async = kind == "fastapi-async"
    principal = lambda _: greenlet_spawn(authenticate) if is_async else authenticate()  # noqa: E731
    service = start(kind, principal=principal, atomic=False)
    session = service.session()
    return service, session, call


WRITES = {
    "statement": lambda session: session.execute(text(insert("order"))),
    "object": lambda session: session.add(Effect(name="order")),
}


@pytest.mark.parametrize("is_marked", [False, True])
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_open_write_of_a_session_marks_and_is_named(
    start: Start, kind: str, write: str, is_marked: bool, caplog: Any
) -> None:
    (service, session, call), key = with_open_session(start, kind), new_key()

    @service.handle
    def handler(context: Any) -> Response:
        if is_marked:
            context.mark_effect()
        WRITES[write](session)
        return REDIRECT

    for _ in range(2):
        assert service.post(key).status == 303
        call(session.commit)
    assert (effects(), caplog.text.count(WARNING)) == (["order"], 1)


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_read_after_a_commit_is_not_named(start: Start, kind: str, caplog: Any) -> None:
    service, session, call = with_open_session(start, kind)

    @service.handle
    def handler(context: Any) -> None:
        context.mark_effect()
        WRITES["statement"](session)
        session.commit()
        session.execute(text("SELECT count(*) FROM effects"))

    assert service.post().status == 201
    call(session.close)
    assert WARNING not in caplog.text


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_page_with_an_unsaved_object_leaves_the_key_free(start: Start, kind: str) -> None:
    (service, session, call), key = with_open_session(start, kind), new_key()
    service.handle(lambda context: WRITES["object"](session) or Response(200, PAGE, "<form>"))
    for _ in range(2):
        assert not service.post(key).is_replay
        call(session.close)
