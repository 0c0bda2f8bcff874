"""Endpoints of FastAPI with sessions from dependencies, and tasks in the background."""

import asyncio
import json
import os
from urllib.parse import quote

import pytest
from database import new_key, sql, take_effects
from fastapi import BackgroundTasks, Depends, FastAPI, HTTPException, Request
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

import pg_idempotency.fastapi

pytestmark = pytest.mark.usefixtures("own_database")

INSERT = "INSERT INTO effects VALUES (:name)"
handled, committed = [], []


async def send(app, name, key=None):
    """One request to an ASGI application. Returns the status and the body."""
    headers = [(b"content-type", b"application/json")] + (
        [(b"idempotency-key", key.encode())] if key else []
    )
    scope = {
        "type": "http",
        "method": "POST",
        "path": f"/{name}",
        "raw_path": f"/{quote(name)}".encode(),
        "query_string": b"",
        "headers": headers,
    }
    sent = []

    async def receive():
        return {"type": "http.request", "body": b'{"a": 1}'}

    async def keep(message):
        sent.append(message)

    await app(scope, receive, keep)
    return sent[0]["status"], json.loads(sent[1]["body"])


def fastapi_app(engine, is_async):
    Session, Route = pg_idempotency.fastapi.idempotency(
        engine, principal=lambda request: "someone", atomic=True
    )
    app = FastAPI()
    app.router.route_class = Route
    if not is_async:
        with Session() as session:  # as a module reads its settings; all requests copy this context
            session.execute(text("SELECT 1"))

    async def async_session():
        async with Session() as session:
            yield session
            await session.commit()

    def session():
        with Session.begin() as session:
            yield session

    async def insert(session, name):
        result = session.execute(text(INSERT), {"name": name})
        return await result if is_async else result

    @app.post("/{name}", status_code=201)
    async def endpoint(
        name: str,
        body: dict,
        tasks: BackgroundTasks,
        request: Request,
        session=Depends(async_session if is_async else session),
    ):
        handled.append(request.idempotency.attempt)
        await insert(session, name)
        if name == "together":
            await asyncio.sleep(0.05)
            await insert(session, name)
        tasks.add_task(lambda: committed.append(sql("SELECT count(*) FROM effects")[0]))
        if name == "missing":
            raise HTTPException(404)
        if name == "slow":
            await asyncio.sleep(60)
        return body

    return app


async def check_fastapi(engine, pool, is_async):
    app = fastapi_app(engine, is_async)
    key = new_key()
    committed.clear()
    assert await send(app, "order", key) == await send(app, "order", key) == (201, {"a": 1})
    assert committed == [1] and take_effects() == ["order"]
    assert await send(app, "order") == (201, {"a": 1}) and take_effects() == ["order"]
    assert (
        await send(app, "missing", new_key()) == (404, {"detail": "Not Found"})
        and not take_effects()
    )
    assert await send(app, "a?b", new_key()) == (201, {"a": 1}) and take_effects() == ["a?b"]
    assert [
        status
        for status, _ in await asyncio.gather(*(send(app, "together", new_key()) for _ in range(4)))
    ] == [201] * 4
    assert take_effects() == ["together"] * 8
    handled.clear()
    slow = asyncio.ensure_future(send(app, "slow", key := new_key()))
    while not handled:
        await asyncio.sleep(0.01)
    slow.cancel()
    await asyncio.wait([slow])
    while pool.checkedout():
        await asyncio.sleep(0.01)
    assert slow.cancelled() and not take_effects()


def test_fastapi_with_asyncpg():
    async def check():
        engine = create_async_engine(
            "postgresql+asyncpg://", connect_args={"host": os.environ["PGHOST"]}
        )
        await check_fastapi(engine, engine.pool, True)
        await engine.dispose()

    asyncio.run(check())


def test_a_task_that_outlives_its_handler_keeps_its_write(monkeypatch):
    engine = create_async_engine(
        "postgresql+asyncpg://", connect_args={"host": os.environ["PGHOST"]}
    )
    app, tasks = FastAPI(), []
    Session, app.router.route_class = pg_idempotency.fastapi.idempotency(
        engine, principal=lambda request: "someone", atomic=True
    )

    async def job(name, reached):
        async with Session() as session:
            reached["early"].set()
            await session.execute(text(INSERT), {"name": name})
            reached[name].set()
            await asyncio.sleep(3600 if name == "stuck" else 0.05)
            await session.commit()

    @app.post("/{name}")
    async def endpoint(name: str):
        reached = {"early": asyncio.Event(), name: asyncio.Event()}
        tasks.append(asyncio.ensure_future(job(name, reached)))
        await reached[name].wait()

    async def check():
        for name, key in [
            ("late", new_key()),
            ("late", None),
            ("early", new_key()),
            ("early", None),
        ]:
            status, _ = await send(app, name, key)
            await tasks.pop()
            assert (seen := (status, take_effects(), engine.pool.checkedout())) == (
                200,
                [name],
                0,
            ), (name, key, seen)
        monkeypatch.setattr("pg_idempotency._transaction.scheduler.PATIENCE_AT_END", 0.1)
        (error,) = await asyncio.gather(send(app, "stuck", new_key()), return_exceptions=True)
        assert (
            "on_commit" in str(error) and not take_effects() and not engine.pool.checkedout()
        ), error
        await engine.dispose()

    asyncio.run(check())


def test_fastapi_with_psycopg2():
    engine = create_engine("postgresql+psycopg2://")
    asyncio.run(check_fastapi(engine, engine.pool, False))
