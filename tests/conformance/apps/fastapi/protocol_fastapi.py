"""The service of tests/conformance/protocol/README.md on FastAPI with asyncpg.

gunicorn --worker-class uvicorn.workers.UvicornWorker protocol_fastapi:app
"""

import asyncio
import contextlib

import failover_settings
import fastapi
import monitoring
import sqlalchemy.ext.asyncio
from fastapi import Request, Response
from protocol_script import (
    ANY_OPTIONS,
    ANY_ROUTES,
    ROUTES,
    RULES,
    EngineScript,
    for_route,
    location,
)
from protocol_script import responded
from sqlalchemy.util import await_only, greenlet_spawn

from pg_idempotency.fastapi import idempotency

monitoring.start("FastAPI", "SQLAlchemy", "AsyncPG")

import native_fastapi  # after the monitoring has wrapped FastAPI

app = fastapi.FastAPI()
app.mount("/native", native_fastapi.app)
engine = sqlalchemy.ext.asyncio.create_async_engine(
    "postgresql+asyncpg://",
    pool_size=4,
    max_overflow=0,
    connect_args=native_fastapi.CONNECT_ARGS | failover_settings.ASYNCPG,
)
late_tasks = []  # asyncio keeps only weak references

if failover_settings.SECONDS:
    failover_settings.prepare_engine(engine.sync_engine)

    @app.post("/password")
    async def change_password(request: Request):
        failover_settings.credentials["password"] = request.headers["Password"]
        return Response(status_code=204)


@contextlib.asynccontextmanager
async def prepared_connection(statement):
    async with engine.connect() as connection:
        async with connection.begin():
            await connection.exec_driver_sql(statement)
        try:
            yield connection.sync_connection
        finally:
            async with connection.begin():
                await connection.exec_driver_sql("RESET search_path")


def around_request(app):
    async def middleware(scope, receive, send):
        responded.set(asyncio.Event())
        statement = dict(scope.get("headers", [])).get(b"prepare", b"").decode()
        async with (
            prepared_connection(statement) if statement else contextlib.nullcontext()
        ) as early:
            await app(scope | {"prepared": early}, receive, send)
        responded.get().set()

    return middleware


def in_outer_transaction(app):
    async def middleware(scope, receive, send):
        ending = dict(scope.get("headers", [])).get(b"outer")
        if ending is None:
            return await app(scope, receive, send)
        messages = []

        async def hold(message):
            messages.append(message)

        async with engine.connect() as connection:
            await connection.begin()
            await app(scope | {"outer": connection.sync_connection}, receive, hold)
            if ending == b"fail":
                await connection.rollback()
                return await Response(status_code=500)(scope, receive, send)
            await connection.commit()
        for message in messages:
            await send(message)

    return middleware


app.add_middleware(in_outer_transaction)
app.add_middleware(around_request)


class FastAPIScript(EngineScript):
    """It waits in a greenlet, as an AsyncSession does."""

    def __init__(self, request, route):
        prepared, script = request.scope["prepared"], request.headers["Script"]
        outer = request.scope.get("outer")
        super().__init__(engine.sync_engine, prepared, outer, request.idempotency, route, script)

    def has_autocommit(self):
        # A pooler could run the statement elsewhere than asyncpg has prepared it.
        return super().has_autocommit() and not native_fastapi.HAS_POOLER

    def after_response(self, function):
        async def wait_and_run():
            await responded.get().wait()
            await greenlet_spawn(function)

        late_tasks.append(asyncio.create_task(wait_and_run()))

    def http_exception(self, status, headers):
        return fastapi.HTTPException(status, headers=headers)

    def step(self, name, function):
        async def run():
            return await greenlet_spawn(function)

        return await_only(self.idempotency.step(name, run))

    def mark_effect(self):
        await_only(self.idempotency.mark_effect())

    def sleep(self, seconds):
        await_only(asyncio.sleep(seconds))

    def add_hook(self, statement):
        async def run():
            await greenlet_spawn(self.execute, statement)

        self.idempotency.on_commit(run)


def endpoint_of(route):
    async def endpoint(request: Request):
        request.scope["late_user"] = request.headers.get("Late-User")
        body, status, headers = await greenlet_spawn(FastAPIScript(request, route).respond)
        response = Response(body, status)
        for name, value in headers:
            response.headers.append(name, value)
        return response

    return for_route(route, endpoint)


def add_routes(names, **options):
    _, app.router.route_class = idempotency(
        engine,
        principal=lambda request: request.scope.get("late_user") or request.headers.get("User"),
        location=lambda request: location(request.url.path),
        guest=lambda request: request.headers.get("Guest"),
        tenant=lambda request: request.headers.get("Tenant"),
        **options,
    )
    for name in names:
        app.add_api_route(f"/{name}", endpoint_of(name), methods=["POST"])


add_routes(ROUTES, routes=RULES, atomic=True)
add_routes(ANY_ROUTES, **ANY_OPTIONS)
