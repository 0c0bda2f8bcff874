"""The service of tests/conformance/protocol/README.md on FastAPI with asyncpg.

gunicorn --worker-class uvicorn.workers.UvicornWorker protocol_fastapi:app
"""
import asyncio
import os

import fastapi
import monitoring
import sqlalchemy.ext.asyncio
from fastapi import Request, Response
from protocol_script import ANY_OPTIONS, ANY_ROUTES, ROUTES, RULES, EngineScript, for_route, location
from sqlalchemy.util import await_only, greenlet_spawn

from pg_idempotency.fastapi import idempotency

# Behind a pooler, a prepared statement does not outlast its transaction.
POOLED = {"statement_cache_size": 0, "prepared_statement_cache_size": 0}
HAS_POOLER = bool(os.environ.get("POOLER"))

monitoring.start("FastAPI", "SQLAlchemy", "AsyncPG")
app = fastapi.FastAPI()
engine = sqlalchemy.ext.asyncio.create_async_engine(
    "postgresql+asyncpg://",
    pool_size=4,
    max_overflow=0,
    connect_args={"host": os.environ["PGHOST"], **(POOLED if HAS_POOLER else {})},
)


class FastAPIScript(EngineScript):
    """It waits in a greenlet, as an AsyncSession does."""

    def __init__(self, request, route):
        super().__init__(engine.sync_engine, request.idempotency, route, request.headers["Script"])
        self._request = request

    def has_autocommit(self):
        return not HAS_POOLER  # it could run the statement elsewhere than asyncpg has prepared it

    def take(self, member):
        return await_only(self._request.json()).pop(member)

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
        body, status, headers = await greenlet_spawn(FastAPIScript(request, route).respond)
        response = Response(body, status)
        for name, value in headers:
            response.headers.append(name, value)
        return response

    return for_route(route, endpoint)


def add_routes(names, **options):
    _, app.router.route_class = idempotency(
        engine,
        principal=lambda request: request.headers.get("User"),
        location=lambda request: location(request.url.path),
        transaction_without_key=False,
        guest=lambda request: request.headers.get("Guest"),
        tenant=lambda request: request.headers.get("Tenant"),
        **options,
    )
    for name in names:
        app.add_api_route(f"/{name}", endpoint_of(name), methods=["POST"])


add_routes(ROUTES, routes=RULES, atomic=True)
add_routes(ANY_ROUTES, **ANY_OPTIONS)
