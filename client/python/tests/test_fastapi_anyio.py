"""FastAPI under a timeout of AnyIO, and on Trio."""

import asyncio
import threading

import anyio
import pytest
import trio
from database import effects, insert, new_key, stored_keys
from fastapi import Depends, Form, Request
from services import PATIENCE, parts_of
from sqlalchemy import text
from sqlalchemy.util import greenlet_spawn

from pg_idempotency._transaction.scheduler import Scheduler

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def call(service, headers, body=b"name=order"):
    return service.call("POST", service.path + "/a", headers, parts_of(body))


def headers_of(keyed):
    return {**FORM, "Idempotency-Key": new_key()} if keyed else FORM


async def take_turns():
    """Lets a cancellation pass through all tasks that wait for each other."""
    for _ in range(100):
        await anyio.sleep(0)


@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
@pytest.mark.parametrize("atomic", [False, True], ids=["own commits", "one transaction"])
@pytest.mark.parametrize("moment", ["endpoint", "cleanup"])
def test_timeout_waits_for_a_shielded_cleanup(start, kind, atomic, moment, keyed):
    service, seen = start(kind, atomic=atomic), []

    async def lock():
        try:
            yield
        finally:
            with anyio.CancelScope(shield=True):
                service.timeout.cancel()
                await take_turns()
                seen.append("released")

    @service.app.post(service.path + "/a", dependencies=[Depends(lock)])
    async def endpoint():
        if moment == "endpoint":
            service.timeout.cancel()
            await anyio.sleep_forever()

    async def scenario():
        with anyio.CancelScope() as service.timeout:
            await call(service, headers_of(keyed))
        seen.append("returned")

    service.wait_for(scenario())
    assert seen == ["released", "returned"]


@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
def test_timeout_rolls_one_transaction_back_and_frees_its_connection(service):
    @service.app.post(service.path + "/a")
    async def endpoint():
        await greenlet_spawn(service.execute, insert("order"))
        service.timeout.cancel()
        await anyio.sleep_forever()

    async def scenario():
        with anyio.CancelScope() as service.timeout:
            await call(service, headers_of(keyed=True))
        while service.engine.pool.checkedout():
            await asyncio.sleep(0.01)

    service.wait_for(scenario())
    assert (effects(), stored_keys()) == ([], 0)


def test_timeout_waits_for_the_thread_of_an_endpoint(start, keyed):
    service, seen = start("fastapi", atomic=False), []

    @service.app.post(service.path + "/a")
    def endpoint():
        anyio.from_thread.run_sync(service.timeout.cancel)
        service.wait_for(take_turns())
        seen.append("ended")

    async def scenario():
        with anyio.CancelScope() as service.timeout:
            await call(service, headers_of(keyed))
        seen.append("returned")

    service.wait_for(scenario())
    assert seen == ["ended", "returned"]


def test_timeout_does_not_report_a_form_as_cancelled_if_it_has_its_response(start):
    service = start("fastapi", atomic=False)

    @service.app.post(service.path + "/a")
    async def endpoint():
        service.timeout.cancel()

    async def scenario():
        with anyio.CancelScope() as service.timeout:
            return await call(service, FORM)

    assert service.wait_for(scenario())[0] == 200


def test_timeout_does_not_lose_the_response_of_a_keyed_endpoint_that_has_ended(start):
    service = start("fastapi", atomic=False)

    def resource():
        yield

    @service.app.post(service.path + "/a", dependencies=[Depends(resource)])
    async def endpoint():
        service.timeout.cancel()

    async def scenario():
        with anyio.CancelScope() as service.timeout:
            return await call(service, {"Idempotency-Key": new_key()})

    assert service.wait_for(scenario())[0] == 200


@pytest.fixture(params=[False, True], ids=["own commits", "one transaction"])
def shop(start, request):
    service = start("fastapi", atomic=request.param)
    service.hooks = []

    def session():
        with service.Session.begin() as session:
            yield session

    @service.app.post(service.path + "/a", status_code=201)
    async def endpoint(request: Request, name: str = Form(), session=Depends(session)):
        service.runs += 1
        await request.idempotency.mark_effect()
        await anyio.to_thread.run_sync(session.execute, text(insert(name)))
        request.idempotency.on_commit(lambda: service.hooks.append(effects()))

    return service


def test_form_without_a_key_works_on_trio(shop):
    status, _, _ = trio.run(call, shop, FORM)
    assert (status, shop.hooks, shop.engine.pool.checkedout()) == (201, [["order"]], 0)


@pytest.mark.parametrize("place", ["header", "field"])
def test_key_on_trio_fails_before_the_endpoint(shop, caplog, place):
    field = f"idempotency_key={new_key()}&" if place == "field" else ""
    status, _, _ = trio.run(call, shop, headers_of(not field), f"{field}name=order".encode())
    assert (status, shop.runs, stored_keys()) == (500, 0, 0)
    assert "needs asyncio" in caplog.text


def test_concurrent_requests_that_lack_a_required_key_get_their_400_on_trio(start):
    service, statuses = start("fastapi", routes={"/**": {"key_required": True}}), []
    service.handle(lambda context: None)

    async def send():
        statuses.append((await call(service, FORM))[0])

    async def scenario():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            nursery.start_soon(send)

    trio.run(scenario)
    assert statuses == [400, 400]


def test_task_of_trio_does_not_block_the_loop_that_the_commit_needs():
    scheduler = Scheduler()
    rescue = threading.Timer(PATIENCE, scheduler.end_request)

    async def late_work():
        scheduler.wait_for_request()
        return scheduler._has_ended.is_set()

    rescue.start()
    try:
        assert not trio.run(late_work)
    finally:
        rescue.cancel()
