"""The application discards work that the handler has left open. A replay says what it has sent."""

import contextlib
import gc
import threading
from collections.abc import Callable
from typing import Any

import flask
import pytest
from asgiref.sync import async_to_sync
from database import effects, insert, new_key, sql
from django.conf import settings
from django.db import transaction
from django.http import HttpResponse
from django.test import AsyncClient, override_settings
from fastapi import BackgroundTasks, Depends, Request, Response
from services import PATIENCE
from sqlalchemy import Column, Text, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, declarative_base
from sqlalchemy.util import greenlet_spawn

Start = Callable[..., Any]


class Effect(declarative_base()):  # type: ignore[misc]
    __tablename__ = "effects"
    name = Column(Text, primary_key=True)


class Refused(Effect.__base__):  # type: ignore[misc,name-defined]
    __tablename__ = "missing_table"
    name = Column(Text, primary_key=True)


WRITES = {
    "statement": lambda session: session.execute(text(insert("seen"))),
    "object": lambda session: session.add(Effect(name="seen")),
}
EFFECTS = {
    "none": lambda context: None,
    "mark": lambda context: context.mark_effect(),
    "write": lambda context: context.write("order"),
}


def expect_one_run(service: Any) -> None:
    key = new_key()
    first, retry = service.post(key), service.post(key)
    assert (first.status, retry.status, retry.is_replay, service.runs) == (201, 201, True, 1)


def expect_two_runs(service: Any, status: int) -> None:
    key = new_key()
    assert (service.post(key).status, service.post(key).status) == (status, status)
    assert service.runs == 2


@pytest.mark.parametrize("effect", EFFECTS)
@pytest.mark.parametrize("write", WRITES)
def test_flask_stores_a_success_whose_teardown_discards_a_change(
    start: Start, write: str, effect: str
) -> None:
    service, hooks = start("flask", atomic=False), []
    session = service.session()
    service.app.teardown_appcontext(lambda _: session.close())

    @service.handle
    def handler(context: Any) -> None:
        EFFECTS[effect](context)
        WRITES[write](session)
        context.on_commit(lambda: hooks.append(flask.request.method))

    expect_one_run(service)
    assert hooks == ["POST"]


@pytest.mark.parametrize("status", [303, 409, 500])
def test_retry_runs_if_a_wsgi_middleware_replaces_the_success(start: Start, status: int) -> None:
    service, hooks = start("flask", atomic=False), list[int]()
    session, inner = service.session(), service.app.wsgi_app
    service.app.teardown_appcontext(lambda _: session.close())

    def middleware(environ: Any, start_response: Any) -> Any:
        inner(environ, lambda *_: None)
        return flask.Response(status=status)(environ, start_response)

    service.app.wsgi_app = middleware
    service.handle(lambda c: WRITES["object"](session) or c.on_commit(lambda: hooks.append(1)))
    expect_two_runs(service, status)
    assert hooks == []


def test_retry_runs_if_the_flush_of_a_commit_fails_in_a_teardown(start: Start) -> None:
    service = start("flask", atomic=False)
    session = service.session()

    @service.app.teardown_appcontext
    def commit(_: object) -> None:
        with contextlib.suppress(DBAPIError), session:
            session.commit()

    service.handle(lambda _: session.add(Refused(name="order")))
    expect_two_runs(service, 201)


def test_retry_runs_if_a_teardown_fails_before_its_commit(start: Start) -> None:
    service = start("flask", atomic=False)
    session = service.session()
    failures = [RuntimeError("a test")]

    @service.app.teardown_appcontext
    def commit(_: object) -> None:
        with session:
            if failures:
                raise failures.pop()
            session.commit()

    service.handle(lambda _: session.add(Effect(name="order")))
    key = new_key()
    with contextlib.suppress(RuntimeError):  # a server sends a 500
        service.post(key)
    retry = service.post(key)
    assert (retry.status, retry.is_replay, effects()) == (201, False, ["order"])


def test_committed_write_is_replayed_if_a_middleware_sends_another_success(start: Start) -> None:
    service, hooks = start("flask", atomic=False), list[int]()
    session = service.session()
    service.app.teardown_appcontext(lambda _: session.close())
    service.app.after_request(lambda _: flask.Response(status=204))

    @service.handle
    def handler(context: Any) -> None:
        context.write("order")
        WRITES["object"](session)
        context.on_commit(lambda: hooks.append(1))

    key = new_key()
    service.post(key)
    assert sql("SELECT state FROM idempotency_keys WHERE key = %s", key) == ["completed"]
    assert hooks == [1]


def test_success_is_stored_if_one_session_commits_and_one_is_discarded(start: Start) -> None:
    service = start("flask", atomic=False)
    kept, discarded = service.session(), service.session()
    service.app.teardown_appcontext(lambda _: discarded.close() or kept.commit())
    service.handle(lambda _: kept.add(Effect(name="order")) or WRITES["object"](discarded))
    expect_one_run(service)
    assert effects() == ["order"]


@pytest.mark.parametrize("write", WRITES)
def test_success_is_stored_if_a_session_is_only_collected(start: Start, write: str) -> None:
    service = start("flask", atomic=False)
    sessions: list[Session] = []
    service.app.teardown_appcontext(lambda _: sessions.clear() or gc.collect())

    @service.handle
    def handler(context: Any) -> None:
        sessions.append(service.session())
        WRITES[write](sessions[0])

    expect_one_run(service)


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
def test_fastapi_stores_a_success_whose_dependency_discards_a_change(
    start: Start, kind: str, write: str
) -> None:
    service, has_run_hook = start(kind, atomic=False), threading.Event()

    async def open_session() -> Any:
        session = service.session()
        yield session
        await greenlet_spawn(session.close)

    @service.app.post(service.path + "/a", status_code=201)
    async def endpoint(
        request: Request, tasks: BackgroundTasks, session: Any = Depends(open_session)
    ) -> None:
        service.runs += 1
        await greenlet_spawn(WRITES[write], session)
        tasks.add_task(int)
        request.idempotency.on_commit(has_run_hook.set)  # type: ignore[attr-defined]

    expect_one_run(service)
    assert has_run_hook.wait(PATIENCE)


@pytest.mark.parametrize("status", [201, 500])
@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
def test_middleware_of_fastapi_decides_after_its_rollback(
    start: Start, kind: str, status: int
) -> None:
    service = start(kind, atomic=False)
    session = service.session()

    @service.app.middleware("http")
    async def roll_back(request: Request, call_next: Any) -> Any:
        response = await call_next(request)
        await greenlet_spawn(session.close)
        return response if status == 201 else Response(status_code=status)

    service.handle(lambda _: WRITES["statement"](session) and None)
    expect_one_run(service) if status == 201 else expect_two_runs(service, status)


def committing(get_response: Any) -> Any:
    return transaction.atomic()(lambda request: get_response(request))


def rolling_back(get_response: Any) -> Any:
    @transaction.atomic
    def middleware(request: Any) -> Any:
        response = get_response(request)
        transaction.set_rollback(True)
        return response

    return middleware


def failing(get_response: Any) -> Any:
    return lambda request: get_response(request) and HttpResponse(status=500)


def behind(*middleware: Any) -> Any:
    names = [f"{__name__}.{one.__name__}" for one in middleware]
    return override_settings(MIDDLEWARE=[*names, *settings.MIDDLEWARE])


@pytest.mark.parametrize("middleware", [[rolling_back], [committing, rolling_back]])
def test_django_stores_the_success_that_is_sent_after_a_rollback(
    start: Start, middleware: list[Any]
) -> None:
    service, hooks = start("django", atomic=False), []
    service.handle(lambda c: c.write("seen") or c.on_commit(lambda: hooks.append(effects())))
    with behind(*middleware):
        expect_one_run(service)
    assert hooks == [[]]


def test_django_on_asgi_stores_the_success_that_is_sent_after_a_rollback(start: Start) -> None:
    service = start("django", atomic=False)
    service.handle(lambda context: context.write("seen"))

    async def post() -> Any:
        headers = {"Idempotency-Key": new_key()}
        return await AsyncClient().post(
            f"{service.path}/a", {}, "application/json", headers=headers
        )

    with behind(rolling_back), service.options():
        assert async_to_sync(post)().status_code == 201
    assert sql("SELECT 1 FROM idempotency_keys WHERE state = 'completed'")


@pytest.mark.parametrize("middleware", [[rolling_back], [committing, rolling_back]])
def test_success_is_not_stored_if_django_sends_an_error_after_a_rollback(
    start: Start, middleware: list[Any]
) -> None:
    service, key = start("django", atomic=False), new_key()
    service.handle(lambda context: context.write("order"))
    with behind(failing, *middleware):
        assert service.post(key).status == 500
    retry = service.post(key)
    # A commit around the savepoint marks the key, so the outcome is unknown.
    assert (retry.status, retry.is_replay) == (409 if committing in middleware else 201, False)


def test_success_is_stored_although_a_hook_of_django_fails_after_the_commit(start: Start) -> None:
    service, key = start("django", atomic=False), new_key()
    service.handle(lambda context: context.write("order") or transaction.on_commit(lambda: 1 / 0))
    with behind(committing):
        assert service.post(key).status == 500
        assert (service.post(key).is_replay, effects()) == (True, ["order"])


def test_success_is_stored_if_a_connection_commits_after_its_session_has_closed(
    start: Start,
) -> None:
    service, key, sessions = start("flask", atomic=False), new_key(), []

    @service.handle
    def handler(context: Any) -> None:
        connection = service.engine.connect()
        connection.begin()
        sessions.append(Session(connection))
        WRITES["statement"](sessions[0])

    service.post(key)
    with sessions[0].bind as connection:
        sessions[0].close()
        connection.commit()
    assert (service.post(key).is_replay, effects()) == (True, ["seen"])
