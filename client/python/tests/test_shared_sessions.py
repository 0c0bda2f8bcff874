"""A scoped session serves one request after another. We end only the transactions of our own."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from database import effects, insert
from services import Response
from sqlalchemy import event, text
from sqlalchemy.util import greenlet_spawn

Start = Callable[..., Any]


@pytest.fixture
def other_request() -> Iterator[Callable[..., Any]]:
    """Runs a function in a context that knows nothing of the request with the key."""
    with ThreadPoolExecutor(1) as thread:
        yield lambda function: thread.submit(function).result()


def begin_write(session: Any, name: str) -> None:
    session.execute(text(insert(name)))


@pytest.mark.parametrize("is_closed", [True, False], ids=["new transaction", "same transaction"])
@pytest.mark.parametrize("kind", ["flask", "fastapi"])
def test_claim_does_not_commit_the_write_of_another_request(
    start: Start, kind: str, is_closed: bool, other_request: Callable[..., Any]
) -> None:
    def principal(request: object) -> str:
        session.execute(text("SELECT 1"))
        if is_closed:
            session.close()
        other_request(lambda: begin_write(session, "debit"))
        return "someone"

    service = start(kind, principal=principal)
    service.handle(lambda context: context.write("order"))
    with service.session() as session:
        assert service.post().status == 201
    assert effects() == ["order"]


@pytest.mark.parametrize("in_steps", [False, True], ids=["one transaction", "steps"])
@pytest.mark.parametrize("kind", ["flask", "fastapi"])
def test_response_does_not_roll_back_the_write_of_another_request(
    start: Start, kind: str, in_steps: bool, other_request: Callable[..., Any]
) -> None:
    service = start(kind)

    def handler(context: Any) -> None:
        begin_write(session, "order")
        session.commit()
        other_request(lambda: begin_write(session, "debit"))

    (service.handle_in_steps if in_steps else service.handle)(handler)
    with service.session() as session:
        assert service.post().status == 201
        session.commit()
    assert effects() == ["debit", "order"]


def test_transaction_that_began_on_the_event_loop_ends_there(start: Start) -> None:
    """In a thread, our commit could meet the statements of another coroutine."""
    threads = []
    service = start("fastapi", principal=lambda _: session.execute(text("SELECT 1")).scalar())
    service.handle(lambda context: context.write("order"))
    with service.session() as session:
        event.listen(session, "before_commit", lambda _: threads.append(threading.current_thread()))
        assert service.post().status == 201
    assert threads == [service.thread]


@pytest.mark.parametrize("kind", ["flask", "fastapi", "fastapi-async"])
def test_transaction_of_the_authentication_ends_also_after_a_savepoint(
    start: Start, kind: str
) -> None:
    def authenticate() -> str:
        with session.begin_nested():
            begin_write(session, "login")
        return "someone"

    is_async = kind == "fastapi-async"
    service = start(
        kind, principal=lambda _: greenlet_spawn(authenticate) if is_async else authenticate()
    )
    session = service.session()
    service.handle(lambda context: Response(403))
    assert (service.post().status, effects()) == (403, ["login"])
