"""Coroutines, dependencies and threads of FastAPI."""

import asyncio
import contextlib

import pytest
from anyio import to_thread
from database import effects, insert, new_key
from fastapi import Depends, Request
from fastapi.responses import StreamingResponse
from services import JSON, parts_of
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError

from pg_idempotency import in_steps

THREADS = 40  # of Starlette


def call(service, key=False, method="POST", path="/", parts=None):
    headers = {"Content-Type": JSON, **({"Idempotency-Key": new_key()} if key else {})}
    return service.call(method, path, headers, parts or parts_of(b"{}"))


def test_mixed_burst_with_a_response_model_does_not_stall(start):
    service = start("fastapi")

    @service.app.api_route("/", methods=["GET", "POST"], response_model=int)
    def endpoint(body: dict):
        return service.execute("SELECT 1")

    async def burst():
        await call(service, key=True)  # the first request of a user gives its connection back
        requests = [call(service, key=True) for _ in range(40)]
        requests += [call(service, method=method) for method in ["POST", "GET"] * 60]
        return [status for status, _, _ in await asyncio.gather(*requests)]

    assert service.wait_for(burst()) == [200] * 160


def test_slow_clients_do_not_keep_other_requests_out(start):
    service = start("fastapi")

    @service.app.post("/")
    def endpoint(body: dict):
        return body

    async def overtake():
        waiting, has_overtaken = asyncio.Semaphore(0), asyncio.Event()

        async def slowly():
            waiting.release()
            await has_overtaken.wait()
            yield b"{}"

        slow = asyncio.gather(*(call(service, parts=slowly()) for _ in range(THREADS)))
        for _ in range(THREADS):
            await waiting.acquire()
        status, _, _ = await call(service)
        has_overtaken.set()
        await slow
        return status

    assert service.wait_for(overtake()) == 200


def test_long_stream_does_not_keep_other_requests_out(start):
    service = start("fastapi")

    async def overtake():
        to_thread.current_default_thread_limiter().total_tokens = 1
        has_begun, has_overtaken = asyncio.Event(), asyncio.Event()

        async def lines():
            has_begun.set()
            await has_overtaken.wait()
            yield "end"

        service.app.post("/stream")(lambda: StreamingResponse(lines()))
        service.app.post("/")(lambda: {})
        stream = asyncio.ensure_future(call(service, path="/stream"))
        await has_begun.wait()
        status, _, _ = await call(service)
        has_overtaken.set()
        return status, (await stream)[2]

    assert service.wait_for(overtake()) == (200, b"end")


def test_hook_without_a_transaction_waits_for_the_commit_of_a_dependency(start):
    service, seen = start("fastapi-async"), []

    async def get_session():
        async with service.Session.begin() as session:
            yield session

    @service.app.post("/")
    async def endpoint(request: Request, session=Depends(get_session)):
        await session.execute(text(insert("order")))
        request.idempotency.on_commit(lambda: seen.append(effects()))

    assert (service.wait_for(call(service))[0], seen) == (200, [["order"]])


def test_nested_transactions_of_an_async_connection(start, keyed):
    service = start("fastapi-async")

    @service.app.post("/")
    async def endpoint():
        async with service.async_engine.begin() as connection:
            await connection.execute(text(insert("order")))
            with contextlib.suppress(IntegrityError):
                async with connection.begin_nested():
                    await connection.execute(text(insert("undone")))
                    await connection.execute(text(insert("order")))
            rows = await connection.stream(text("SELECT name FROM effects"))
            return [name async for name, in rows]

    status, _, body = service.wait_for(call(service, keyed))
    assert (status, body, effects()) == (200, b'["order"]', ["order"])


def test_parallel_steps_have_their_own_hooks(start):
    service, seen = start("fastapi-async"), []

    @service.app.post("/")
    @in_steps
    async def endpoint(request: Request):
        arrived = {name: asyncio.Event() for name in ("kept", "undone")}

        async def work(name):
            request.idempotency.on_commit(lambda: seen.append(name))
            arrived[name].set()
            await asyncio.gather(*(event.wait() for event in arrived.values()))
            if name == "undone":
                raise LookupError

        steps = [request.idempotency.step(name, lambda name=name: work(name)) for name in arrived]
        await asyncio.gather(*steps, return_exceptions=True)

    assert (service.wait_for(call(service, key=True))[0], seen) == (200, ["kept"])


@pytest.mark.parametrize("delay", range(6))
def test_write_beside_the_rollback_of_a_parallel_task_is_never_lost(start, delay):
    service = start("fastapi-async")

    async def undo():
        async with service.Session() as session:
            await session.execute(text(insert("undone")))

    async def keep(session):
        for _ in range(delay):
            await session.execute(text("SELECT 1"))
        await session.execute(text(insert("kept")))

    @service.app.post("/")
    async def endpoint():
        async with service.Session.begin() as session:
            await session.execute(text("SELECT 1"))
            await asyncio.gather(keep(session), undo(), return_exceptions=True)

    status, _, _ = service.wait_for(call(service, key=True))
    assert (status, effects()) in [(200, ["kept"]), (500, [])]
