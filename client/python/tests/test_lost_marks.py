"""A crash loses a commit that the package has seen. A trigger plays that by undoing each mark."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any

import django.db
import fastapi
import pytest
import sqlalchemy
from database import effects, insert, new_key, sql
from own_commits import UNKNOWN, code_of, wait_until
from services import PATIENCE, WITH_SQLALCHEMY, Django, Response
from test_fastapi_tasks import ENDS_EARLY
from test_own_commits_accidents import WITH_THREADS, in_thread
from test_warnings import warnings_in
from ways import autocommit_of, transaction_of

import pg_idempotency
from pg_idempotency._base.failure import sqlstate_of
from pg_idempotency._own_commits import exchange as own_commits
from pg_idempotency._store import store

Start = Callable[..., Any]
FREE = (409, "request_in_progress")
LOSE_MARKS = """
CREATE FUNCTION lose_mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN OLD; END';
CREATE TRIGGER lose_mark BEFORE UPDATE ON idempotency_keys FOR EACH ROW
WHEN (NEW.response_status = 101 AND NOT NEW.response_body ? 'first_status')
EXECUTE FUNCTION lose_mark()"""


@pytest.fixture(autouse=True)
def database(own_database: None, monkeypatch: Any) -> None:
    monkeypatch.setattr(own_commits, "CLOSE_SECONDS", 0.05)


@pytest.fixture
def service(start: Start, kind: str) -> Any:
    return start(kind, atomic=False)


@contextlib.contextmanager
def losing_marks() -> Iterator[None]:
    sql(LOSE_MARKS)
    try:
        yield
    finally:
        sql("DROP FUNCTION lose_mark CASCADE")


def after_loss(service: Any, handler: Callable[[Any], object]) -> tuple[int, str]:
    """Returns the problem that the client gets, and checks that its retry agrees."""
    service.handle(lambda context: handler(context) and None)
    key = new_key()
    with losing_marks():
        problem = code_of(service.post(key))
    retry = service.post(key)
    assert retry.status == 201 if problem == FREE else code_of(retry) == UNKNOWN
    return problem


@pytest.mark.parametrize("way", [transaction_of, autocommit_of])
def test_retry_runs_if_the_only_commit_is_lost(service: Any, way: Any) -> None:
    def handler(context: Any) -> None:
        context.execute("SELECT 1")
        with way(service) as execute:
            execute(insert("order"))

    assert after_loss(service, handler) == FREE


@pytest.mark.parametrize(
    "work",
    [
        lambda context: context.execute("SELECT 1"),
        lambda context: context.write("receipt"),
        lambda context: context.mark_effect(),
    ],
    ids=["read", "write", "effect"],
)
def test_work_after_the_lost_commit_makes_the_outcome_unknown(service: Any, work: Any) -> None:
    assert after_loss(service, lambda context: context.write("order") or work(context)) == UNKNOWN


def test_mark_that_committed_alone_makes_the_outcome_unknown(service: Any) -> None:
    assert after_loss(service, lambda context: context.mark_effect()) == UNKNOWN


@pytest.mark.parametrize("kind", ["django", "flask", "fastapi"])
@pytest.mark.parametrize("is_taken_early", [False, True])
def test_connection_of_the_driver_can_write_unseen(service: Any, is_taken_early: bool) -> None:
    def take() -> Any:
        if isinstance(service, Django):
            return django.db.connection.cursor().connection
        return service.engine.raw_connection().close()

    def handler(context: Any) -> None:
        if is_taken_early:
            take()
        context.write("order")
        take()

    assert after_loss(service, handler) == UNKNOWN


@pytest.mark.parametrize("kind", ["django"])
def test_second_statement_on_a_cursor_of_django_counts(service: Any) -> None:
    def handler(context: Any) -> None:
        with django.db.connection.cursor() as cursor:
            cursor.execute(insert("order"))
            cursor.execute(insert("receipt"))

    assert after_loss(service, handler) == UNKNOWN


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("is_inside", [True, False], ids=["in atomic", "after it"])
def test_hook_of_django_that_has_run_counts(service: Any, is_inside: bool) -> None:
    def handler(context: Any) -> None:
        with django.db.transaction.atomic() if is_inside else contextlib.nullcontext():
            context.write("order")
            django.db.transaction.on_commit(lambda: None)

    assert after_loss(service, handler) == UNKNOWN


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
@pytest.mark.parametrize("has_listener, problem", [(True, UNKNOWN), (False, FREE)])
def test_listener_of_a_session_counts(service: Any, has_listener: bool, problem: Any) -> None:
    def handler(context: Any) -> None:
        with service.session() as session:
            if has_listener:
                sqlalchemy.event.listen(session, "after_commit", lambda session: None)
            session.execute(sqlalchemy.text(insert("order")))
            session.commit()

    assert after_loss(service, handler) == problem


@pytest.mark.parametrize("kind", WITH_THREADS)
def test_commit_of_a_parallel_transaction_counts(service: Any) -> None:
    def handler(context: Any) -> None:
        with transaction_of(service) as execute:
            execute(insert("receipt"))
            in_thread(lambda: context.write("order")).result()

    assert after_loss(service, handler) == UNKNOWN


@pytest.mark.parametrize("kind", WITH_THREADS)
def test_late_write_is_refused_once_the_key_is_free_again(service: Any) -> None:
    goes_on, late = threading.Event(), []

    def handler(context: Any) -> None:
        context.write("order")
        if not late:
            late.append(in_thread(lambda: goes_on.wait(PATIENCE) and context.write("late")))

    assert after_loss(service, handler) == FREE
    goes_on.set()
    error = late[0].exception(PATIENCE)
    assert error is not None and (sqlstate_of(error), "late" in effects()) == ("IK008", False)


def test_unknown_outcome_drops_the_hooks_and_is_reported(
    service: Any, monkeypatch: Any, caplog: Any
) -> None:
    events: list[Any] = []
    seen, later = [], []
    monkeypatch.setattr(pg_idempotency, "observers", [events.append])

    @service.handle
    def handler(context: Any) -> Response:
        context.write("order")
        context.on_commit(lambda: seen.append("mail"))
        later.append(context.on_commit)
        return Response(201, {"Set-Cookie": "basket=1", "Location": "/orders/1"})

    with losing_marks():
        response = service.post()
    later[0](lambda: seen.append("late mail"))
    assert (code_of(response), seen) == (UNKNOWN, [])
    assert not {"Set-Cookie", "Location"} & response.headers.keys()
    assert (events[-1].kind, events[-1].status) == ("refused", 409)
    assert [event[2:] for event in events if event.kind == "failed"] == [UNKNOWN]
    assert ["outcome_unknown" in line for line in warnings_in(caplog)] == [True]


@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
def test_hooks_that_wait_for_background_tasks_are_dropped_with_them(service: Any) -> None:
    seen: list[str] = []

    @service.app.post(f"{service.path}/a")
    async def endpoint(request: fastapi.Request, tasks: fastapi.BackgroundTasks) -> None:
        request.idempotency.on_commit(lambda: seen.append("hook"))
        tasks.add_task(seen.append, "task")
        if ENDS_EARLY:  # no hook waits there, so the package makes no mark that could be lost
            await request.idempotency.mark_effect()

    with losing_marks():
        assert (code_of(service.post()), seen) == (UNKNOWN, [])


def test_close_without_content_still_tells_of_the_mark(service: Any, monkeypatch: Any) -> None:
    close = store.Store.close

    def refuse_content(self: Any, query: Any, claim: str, facts: store.Facts, *rest: Any) -> Any:
        if facts.body is not None:
            query("SELECT 1 / 0", {})
        return close(self, query, claim, facts, *rest)

    monkeypatch.setattr(store.Store, "close", refuse_content)
    assert after_loss(service, lambda context: context.write("order")) == FREE


def test_close_in_the_background_logs_the_loss(proxy: Any, service: Any, caplog: Any) -> None:
    seen: list[str] = []

    @service.handle
    def handler(context: Any) -> None:
        context.write("order")
        context.on_commit(lambda: seen.append("mail"))
        proxy.go_down()

    key = new_key()
    with losing_marks():
        assert service.post(key).status == 201
        proxy.come_back()
        wait_until(lambda: "has lost its key or its write" in caplog.text)
    assert (code_of(service.post(key)), seen) == (UNKNOWN, [])


def test_lost_commit_of_a_live_stream_is_an_open_case(service: Any) -> None:
    stream = Response(200, {"Content-Type": "text/event-stream"}, ["a", "b"])
    service.handle(lambda context: context.write("order") or stream)
    key = new_key()
    with losing_marks():
        service.post(key)
    assert code_of(service.post(key)) == UNKNOWN
