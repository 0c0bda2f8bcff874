"""A function of on_commit() that a thread or a task adds after its handler or step has ended."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import threading
from collections.abc import Callable
from typing import Any

import django.db
import fastapi
import pytest
from database import effects, fail_with, new_key
from own_commits import wait_in_handler
from services import PATIENCE, Response

import pg_idempotency.django
from pg_idempotency import in_steps

Start = Callable[..., Any]
MODES = pytest.mark.parametrize("mode", ["one transaction", "own commits", "steps", "no key"])
FASTAPI = pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])


def serve(start: Start, kind: str, mode: str, status: int = 201) -> Any:
    """Sends one request that writes. Returns its on_commit()."""
    service, contexts = start(kind, atomic=mode == "one transaction"), []

    def handler(context: Any) -> Response:
        contexts.append(context)
        context.write("order")
        return Response(status)

    (service.handle_in_steps if mode == "steps" else service.handle)(handler)
    assert service.post(mode != "no key").status == status
    return contexts[0].on_commit


def for_later(context: Any) -> Any:
    """on_commit() as a thread or a task would call it that begins here."""
    return functools.partial(contextvars.copy_context().run, context.on_commit)


@MODES
def test_late_hook_runs_at_once_and_its_error_is_logged(
    start: Start, kind: str, mode: str, caplog: Any
) -> None:
    on_commit, seen = serve(start, kind, mode), []
    on_commit(lambda: 1 / 0)
    on_commit(lambda: seen.append((effects(), threading.current_thread())))
    assert seen == [(["order"], threading.current_thread())]
    assert "ZeroDivisionError" in caplog.text


@MODES
@pytest.mark.parametrize("status", [409, 500])
def test_late_hook_of_an_error_never_runs(start: Start, kind: str, mode: str, status: int) -> None:
    seen: list[str] = []
    serve(start, kind, mode, status)(lambda: seen.append("mail"))
    assert seen == []


@pytest.mark.parametrize("atomic", [True, False])
def test_late_hook_of_a_page_that_is_not_stored_runs(start: Start, kind: str, atomic: bool) -> None:
    service, later, seen = start(kind, atomic=atomic), [], []

    @service.handle
    def handler(context: Any) -> Response:
        later.append(context.on_commit)
        return Response(200, {"Content-Type": "text/html"}, "<p>")

    assert service.post().status == 200
    later[0](lambda: seen.append("mail"))
    assert seen == ["mail"]


def test_late_hook_of_a_run_that_was_rolled_back_never_runs(service: Any) -> None:
    later, seen = [], []

    @service.handle
    def handler(context: Any) -> None:
        later.append(for_later(context))
        context.write("order")
        if service.runs == 1:
            context.execute(fail_with("serialization_failure"))

    assert [service.post().status for _ in range(2)] == [503, 201]
    for number, on_commit in enumerate(later, 1):
        on_commit(lambda: seen.append(number))
    assert seen == [2]


def test_late_hook_of_a_step_follows_that_step(service: Any) -> None:
    later, seen, has_run = {}, [], threading.Event()

    def hook(name: str) -> None:
        seen.append(name)
        has_run.set()

    @service.handle_in_steps
    def handler(context: Any) -> Response:
        def work(name: str) -> None:
            later[name] = for_later(context)
            if name == "undone":
                raise LookupError

        for name in "kept", "undone":
            with contextlib.suppress(LookupError):
                context.step(name, functools.partial(work, name))
            later[name](functools.partial(hook, name))
        wait_in_handler(has_run)  # on an event loop, a late hook runs beside the handler
        seen.append("response")
        return Response(201)

    assert (service.post().status, seen) == (201, ["kept", "response"])


def test_late_hook_of_a_step_inside_of_a_step_waits_for_the_commit(service: Any) -> None:
    later, seen, has_run = [], [], threading.Event()

    @service.handle_in_steps
    def handler(context: Any) -> None:
        def inner() -> None:
            context.write("inner")
            later.append(for_later(context))

        def outer() -> None:
            context.step("inner", inner)
            later[0](lambda: seen.append(effects()) or has_run.set())

        context.step("outer", outer)

    assert service.post().status == 201
    assert has_run.wait(PATIENCE) and seen == [["inner"]]


def test_late_hook_below_the_decorator_of_django_waits_for_atomic_requests(
    start: Start, monkeypatch: Any
) -> None:
    service, later, seen = start("django"), [], []
    monkeypatch.setitem(django.db.connection.settings_dict, "ATOMIC_REQUESTS", True)

    def decorate(view: Any) -> Any:
        keyed = pg_idempotency.django.idempotent(lambda request: 1)(view)

        @functools.wraps(keyed)
        def above(*arguments: Any, **options: Any) -> Any:
            response = keyed(*arguments, **options)
            later[0](lambda: seen.append(effects()))
            return response

        return above

    service.add_route(
        lambda context: later.append(context.on_commit) or context.write("a"), decorate
    )
    assert (service.post().status, seen) == (201, [["a"]])


@MODES
def test_late_hook_does_not_block_the_event_loop_of_its_caller(
    start: Start, kind: str, mode: str
) -> None:
    on_commit, threads, has_run = serve(start, kind, mode), [], threading.Event()

    async def task() -> None:
        on_commit(lambda: threads.append(threading.current_thread()) or has_run.set())
        await asyncio.get_running_loop().run_in_executor(None, has_run.wait, PATIENCE)

    asyncio.run(task())
    assert len(threads) == 1 and threads != [threading.current_thread()]


@FASTAPI
@MODES
@pytest.mark.parametrize("is_task_async", [True, False], ids=["coroutine", "thread"])
def test_background_task_can_add_a_coroutine(
    start: Start, kind: str, mode: str, is_task_async: bool
) -> None:
    service, loops = start(kind, atomic=mode == "one transaction"), []
    has_run = threading.Event()

    async def hook() -> None:
        loops.append(asyncio.get_running_loop())
        has_run.set()

    async def endpoint(request: fastapi.Request, tasks: fastapi.BackgroundTasks) -> None:
        async def task(function: Any) -> None:
            request.idempotency.on_commit(function)

        tasks.add_task(task if is_task_async else request.idempotency.on_commit, hook)

    service.app.post(f"{service.path}/a")(in_steps(endpoint) if mode == "steps" else endpoint)
    assert service.post(mode != "no key" and new_key()).status == 200
    assert has_run.wait(PATIENCE) and loops == [service.loop]


def test_coroutine_runs_although_the_event_loop_of_its_request_has_ended(start: Start) -> None:
    service, later, seen = start("fastapi", atomic=False), [], []
    service.handle(lambda context: later.append(context.on_commit))

    async def hook() -> None:
        seen.append("mail")

    service.wait_for, wait_for = asyncio.run, service.wait_for
    assert service.post().status == 201
    service.wait_for = wait_for
    later[0](hook)
    assert seen == ["mail"]
