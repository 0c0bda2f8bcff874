"""With principal=Depends(...), an upload is read only for a user, or if the dependency asks."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import anyio
import pytest
from database import new_key
from fastapi import Body, Depends, HTTPException, Request, Response

from pg_idempotency._fingerprint import bodies

PIECE = b"x" * 2**20
SIZE = 3 * len(PIECE)
Start = Callable[..., Any]


@pytest.fixture(params=["fastapi", "fastapi-async"])
def kind(request: Any) -> str:
    return request.param


async def size_of(request: Request) -> int:
    return sum([len(piece) async for piece in request.stream()])


async def stranger(request: Request) -> None:
    assert not await request.is_disconnected()
    raise HTTPException(401)


async def signer(request: Request) -> str:
    with contextlib.suppress(Exception):
        if await size_of(request) == SIZE:
            return "signer of the whole body"
    raise HTTPException(401)


async def upload(service: Any, key: str, pieces: AsyncIterator[bytes] | None = None) -> Any:
    async def counted() -> AsyncIterator[bytes]:
        for _ in range(3):
            service.sent += len(PIECE)
            yield PIECE

    service.sent = 0
    headers = {"Idempotency-Key": key, "Content-Type": "application/octet-stream"}
    return await service.call("POST", "/files", headers, pieces or counted())


def test_stranger_is_refused_before_the_upload(start: Start, kind: str) -> None:
    service = start(kind, principal=Depends(stranger), guest=lambda request: None)

    @service.app.post("/files")
    def refuse() -> None:
        raise HTTPException(401)

    status, _, _ = service.wait_for(upload(service, new_key()))
    assert (status, service.sent) == (401, 0)


@pytest.mark.parametrize("principal", [signer, stranger])
def test_principal_and_guest_can_read_the_stream(start: Start, kind: str, principal: Any) -> None:
    service, key = start(kind, principal=Depends(principal), guest=signer), new_key()
    service.app.post("/files")(size_of)
    assert service.wait_for(upload(service, key))[2] == b"%d" % SIZE
    assert ("idempotent-replay", "true") in service.wait_for(upload(service, key))[1]


def test_dependency_cannot_hide_a_413(start: Start, kind: str, monkeypatch: Any) -> None:
    monkeypatch.setattr(bodies, "BODY_MAX", SIZE - 1)
    service = start(kind, principal=Depends(signer))
    service.app.post("/files")(size_of)
    assert service.wait_for(upload(service, new_key()))[0] == 413


def test_stalled_upload_of_a_declared_body_keeps_nobody_waiting(start: Start) -> None:
    service = start("fastapi", principal=Depends(signer))

    @service.app.post("/files")
    def store(file: bytes = Body()) -> int:
        return len(file)

    async def after_another_upload() -> AsyncIterator[bytes]:
        anyio.to_thread.current_default_thread_limiter().total_tokens = 1
        assert (await asyncio.create_task(upload(service, new_key())))[0] == 200
        yield PIECE * 3

    assert service.wait_for(upload(service, new_key(), after_another_upload()))[0] == 200


@pytest.mark.parametrize("threads", [1, 2, 3, 40])
def test_stalled_uploads_for_the_principal_keep_nobody_waiting(start: Start, threads: int) -> None:
    service = start("fastapi", principal=Depends(signer))
    service.app.post("/files")(size_of)

    async def statuses() -> list[int]:
        anyio.to_thread.current_default_thread_limiter().total_tokens = threads
        have_stalled, may_go_on = asyncio.Semaphore(0), asyncio.Event()

        async def stalling() -> AsyncIterator[bytes]:
            have_stalled.release()
            await may_go_on.wait()
            yield PIECE * 3

        slow = asyncio.gather(*(upload(service, new_key(), stalling()) for _ in range(threads)))
        for _ in range(threads):
            await have_stalled.acquire()
        quick = await upload(service, new_key())
        may_go_on.set()
        return [status for status, _, _ in (quick, *await slow)]

    assert service.wait_for(statuses()) == [200] * (threads + 1)


def test_dependency_gets_the_body_in_its_only_run(start: Start, kind: str) -> None:
    runs = []

    async def principal(request: Request) -> str:
        runs.append(request)
        return await signer(request)

    service = start(kind, principal=Depends(principal))
    service.app.post("/files")(size_of)
    assert (service.wait_for(upload(service, new_key()))[0], len(runs)) == (200, 1)


def test_uploads_do_not_deadlock_over_a_connection(start: Start) -> None:
    pool: list[anyio.Lock] = []

    async def principal(request: Request) -> str:
        async with pool[0]:
            return await signer(request)

    service = start("fastapi", principal=Depends(principal))
    service.app.post("/files")(size_of)

    async def three_uploads() -> list[int]:
        anyio.to_thread.current_default_thread_limiter().total_tokens = 2
        pool.append(anyio.Lock())
        responses = await asyncio.gather(*(upload(service, new_key()) for _ in range(3)))
        return [status for status, _, _ in responses]

    assert service.wait_for(three_uploads()) == [200] * 3


def test_handler_of_the_refusal_can_read_the_stream(start: Start, kind: str) -> None:
    service = start(kind, principal=Depends(stranger), guest=signer)
    service.app.post("/files")(size_of)

    @service.app.exception_handler(401)
    async def refuse(request: Request, error: Exception) -> Response:
        return Response(str(await size_of(request)), 401)

    assert service.wait_for(upload(service, new_key()))[2] == b"%d" % SIZE


def test_guest_and_handler_share_the_attributes_of_the_request(start: Start, kind: str) -> None:
    def guest(request: Any) -> str:
        request._seen_by += ("guest",)
        return "a visitor with a long id"

    service = start(kind, principal=Depends(stranger), guest=guest)

    class Route(service.app.router.route_class):
        def get_route_handler(self) -> Any:
            handle = super().get_route_handler()

            async def with_attribute(request: Any) -> Response:
                request._seen_by = ("route",)
                await handle(request)
                return Response(" ".join(request._seen_by))

            return with_attribute

    @service.app.exception_handler(401)
    async def refuse(request: Any, error: Exception) -> Response:
        request._seen_by += ("handler",)
        return Response(status_code=401)

    service.app.router.route_class = Route
    service.app.post("/files")(size_of)
    assert service.wait_for(upload(service, new_key()))[2] == b"route handler guest"
