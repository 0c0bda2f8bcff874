"""With own commits, a failure reaches the client while the synchronous standby stalls."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import anyio
import psycopg2
import pytest
from database import effects, insert, new_key, sql
from own_commits import UNKNOWN, Pause, code_of, wait_until
from services import JSON, PATIENCE, Response, parts_of
from sqlalchemy import text

from pg_idempotency._own_commits import exchange

WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


@pytest.fixture(params=["fastapi", "fastapi-async"])
def service(start: Any, request: Any, monkeypatch: Any) -> Any:
    monkeypatch.setenv("PGOPTIONS", "-c synchronous_commit=on")
    monkeypatch.setattr(exchange, "FAILURE_SECONDS", 0.01)
    return start(request.param, atomic=False)


def require_standby(name: str) -> None:
    sql("ALTER SYSTEM SET synchronous_standby_names = %s", name)
    sql("SELECT pg_reload_conf()")


def commit_until_terminated() -> None:
    with contextlib.closing(psycopg2.connect("")) as connection:
        with contextlib.suppress(psycopg2.OperationalError):
            while True:
                connection.cursor().execute("SELECT pg_logical_emit_message(true, 'probe', '')")
                connection.commit()


@contextlib.contextmanager
def stalled_standby() -> Iterator[None]:
    """A reload takes a moment, so the block begins only when a commit has had to wait."""
    require_standby("absent")
    try:
        threading.Thread(target=commit_until_terminated, daemon=True).start()
        wait_until(lambda: sql(WAITING))
        sql(f"SELECT pg_terminate_backend(pid, %s) FROM ({WAITING}) AS probe", PATIENCE * 1000)
        yield
    finally:
        require_standby("")


@contextlib.contextmanager
def stalling_at(pause: Pause, send: Callable[[], object]) -> Iterator[Any]:
    """Stalls the standby when the handler reaches the pause. Yields the future of send()."""
    with ThreadPoolExecutor() as threads:
        response = threads.submit(send)
        assert pause.is_reached.wait(PATIENCE)
        with stalled_standby():
            pause.is_over.set()
            wait_until(lambda: sql(WAITING))
            yield response


async def shut_down(service: Any) -> None:
    messages = [{"type": "lifespan.shutdown"}, {"type": "lifespan.startup"}]

    async def receive() -> dict[str, str]:
        return messages.pop()

    await service.app({"type": "lifespan"}, receive, lambda message: asyncio.sleep(0))


@pytest.mark.parametrize("service", ["fastapi-async"], indirect=True)
@pytest.mark.parametrize("library", ["asyncio", "AnyIO"])
def test_timeout_ends_a_request_whose_commit_waits(service: Any, library: str) -> None:
    key, pause = new_key(), Pause()

    @service.app.post(service.path + "/a")
    async def endpoint() -> None:
        async with service.Session() as session:
            await session.execute(text(insert("order")))
            await session.run_sync(lambda _: pause())
            await session.commit()

    async def call() -> None:
        headers = {"Content-Type": JSON, "Idempotency-Key": key}
        with contextlib.suppress(asyncio.CancelledError), anyio.CancelScope() as scope:
            service.timeout = scope if library == "AnyIO" else asyncio.current_task()
            await service.call("POST", service.path + "/a", headers, parts_of(b"{}"))

    with stalling_at(pause, lambda: service.wait_for(call())) as request:
        service.loop.call_soon_threadsafe(service.timeout.cancel)
        request.result()
    service.wait_for(shut_down(service))
    assert (code_of(service.post(key)), effects()) == (UNKNOWN, ["order"])


@pytest.mark.parametrize("status", [408, 504, pytest.param(500, id="exception")])
def test_failure_is_sent_first_and_a_shutdown_waits_for_its_close(
    service: Any, status: int, caplog: Any
) -> None:
    key, pause = new_key(), Pause()
    hooks: list[str] = []

    @service.handle
    def handler(context: Any) -> Response:
        context.write("order")
        context.on_commit(lambda: hooks.append("ran"))
        pause()
        if status == 500:
            raise TimeoutError
        return Response(status)

    with stalling_at(pause, lambda: service.post(key)) as response:
        assert response.result().status == status
        shutdown = asyncio.run_coroutine_threadsafe(shut_down(service), service.loop)
        service.wait_for(asyncio.sleep(exchange.FAILURE_SECONDS))
        assert not shutdown.done()
    shutdown.result(PATIENCE)
    assert caplog.text.count("it has an unknown outcome") == 1
    assert (code_of(service.post(key)), effects(), hooks) == (UNKNOWN, ["order"], [])


def test_close_that_loses_its_connection_after_the_response_is_repeated(service: Any) -> None:
    key, pause = new_key(), Pause()
    service.handle(lambda context: pause() or Response(504 if service.runs == 1 else 201))
    with contextlib.closing(psycopg2.connect("")) as blocker:
        with pause.during(lambda: service.post(key)) as responses:
            blocker.cursor().execute("SELECT FROM idempotency_keys FOR UPDATE")
        assert responses[0].status == 504
        wait_until(lambda: sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE NOT granted"))
    service.wait_for(shut_down(service))
    assert service.post(key).status == 201


@pytest.mark.parametrize("status", [201, 422])
def test_response_that_is_stored_waits_for_the_standby(service: Any, status: int) -> None:
    key, pause = new_key(), Pause()
    service.handle(lambda context: context.write("order") or pause() or Response(status))
    with stalling_at(pause, lambda: service.post(key)) as response:
        service.wait_for(asyncio.sleep(10 * exchange.FAILURE_SECONDS))
        assert not response.done()
    assert response.result().status == status
    assert service.post(key).is_replay
