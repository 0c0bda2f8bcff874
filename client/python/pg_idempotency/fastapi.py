"""The header Idempotency-Key for FastAPI with SQLAlchemy."""
from __future__ import annotations

import contextlib
import dataclasses
import functools
import inspect
from typing import Any, Awaitable, Callable, Coroutine

from fastapi import Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.routing import APIRoute
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession
from sqlalchemy.orm import sessionmaker
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException

from pg_idempotency import asgi, messages, private, sessions
from pg_idempotency.exchange import NO_USER, Exchange
from pg_idempotency.forms import LATE_FIELD
from pg_idempotency.loop_runner import LoopRunner
from pg_idempotency.messages import SAFE_METHODS, HandlerResponse, KeyedRequest, WholeBody
from pg_idempotency.routes import HEADER, RouteOptions, Routes, Rules, checked_header
from pg_idempotency.sqlalchemy import EngineDatabase, share

Endpoint = Callable[[Request], Awaitable[Response]]
LARGE_BODY = 2**14  # bytes, whose fingerprint would stall the event loop


@dataclasses.dataclass(frozen=True)
class Options:
    database: EngineDatabase
    principal: Callable[[Any], object]
    location: Callable[[Any], str | None]
    transaction_without_key: bool
    routes: Routes
    tenant: Callable[[Any], object]
    header: str


def idempotency(
    engine: Any,
    principal: Callable[[Any], object],
    location: Callable[[Any], str | None] = lambda request: None,
    transaction_without_key: bool = True,
    *,
    routes: RouteOptions | None = None,
    tenant: Callable[[Any], object] = lambda request: None,
    header: str = HEADER,
) -> tuple[Any, type[APIRoute]]:
    """Returns a session maker and a route class.

    Routes of this class run each request that can write in one transaction.

    principal(request) returns the id of the user that the key belongs to. With None, the key has
    no effect. It can be asynchronous. location(request) returns the header Location for a 201, such
    as '/orders/{resource_id}', or None. transaction_without_key=False leaves requests without a key
    alone.

    routes has rules by pattern, such as {'/webhooks/**': {'exclude': True}}. tenant(request)
    returns an id that separates the keys of equal users, or None. header replaces the name
    Idempotency-Key. An invalid pattern, rule or name raises ValueError.
    """
    is_async = isinstance(engine, AsyncEngine)
    database = share(engine.sync_engine if is_async else engine, is_async)
    options = Options(
        database,
        principal,
        location,
        transaction_without_key,
        Routes(routes),
        tenant,
        checked_header(header),
    )

    class Route(APIRoute):
        def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
            endpoint = super().get_route_handler()
            needs_threads = not is_async and not _is_coroutine_function(self.endpoint)

            async def respond(request: Request) -> Response:
                return await Call(options, self, endpoint, request, needs_threads).respond()

            return respond

    if is_async:
        return sessionmaker(engine, class_=AsyncSession, expire_on_commit=False), Route
    return sessionmaker(engine), Route


class Call:
    """One request to an endpoint."""

    def __init__(
        self,
        options: Options,
        route: APIRoute,
        endpoint: Endpoint,
        request: Request,
        needs_threads: bool,
    ) -> None:
        self._options = options
        self._endpoint = endpoint
        self._request = request
        self._needs_threads = needs_threads
        self._has_body = route.body_field is not None
        self._admission = contextlib.AsyncExitStack()
        self._form_keys: list[str] = []
        is_safe = request.method in SAFE_METHODS
        rules = (
            Rules() if is_safe else options.routes.rules_for(request.method, asgi.path_of(request))
        )
        self._exchange = Exchange(
            options.database,
            LoopRunner(options.database.is_async, self._admit),
            messages.Route.of(f"{request.method} {route.path_format}", route.endpoint, rules),
            request.headers.get("Correlation-Id"),
        )

    async def respond(self) -> Response:
        try:
            return await self._respond()
        finally:
            await self._admission.aclose()

    async def _respond(self) -> Response:
        if self._request.method in SAFE_METHODS:
            await self._admit()
            return await self._endpoint(self._request)
        is_excluded = self._exchange.route.rules.exclude
        keyed = None if is_excluded else await self._keyed_request()
        if keyed is not None:
            return _rendered(await self._exchange.respond(keyed, self._run_again))
        await self._admit()
        if self._options.transaction_without_key and not is_excluded:
            run = functools.partial(self._run, self._request)
            return _rendered(await self._exchange.respond_in_transaction(run))
        return await self._run_without_transaction()

    async def _admit(self) -> None:
        if self._needs_threads:
            await asgi.admit(self._request, self._admission, self._has_body)

    async def _keyed_request(self) -> KeyedRequest | None:
        request, exchange = self._request, self._exchange
        lines = request.headers.getlist(self._options.header)
        header = ", ".join(lines) if lines else None
        self._form_keys = await asgi.form_keys_of(request)
        if not exchange.route.wants_key(header, self._form_keys):
            return None
        user = exchange.user_of(await self._ask(self._options.principal))
        if user is None:
            if header or any(self._form_keys):
                exchange.log.warn(NO_USER)
            return None
        tenant = exchange.tenant_of(await self._ask(self._options.tenant))
        async with asgi.described(request) as described:
            build = functools.partial(
                KeyedRequest.of,
                described,
                exchange.route.rules,
                user=user,
                tenant=tenant,
                header=header,
                form_keys=self._form_keys,
                location=self._options.location(request),
            )
            is_large = len(described.body or b"") > LARGE_BODY
            return await run_in_threadpool(build) if is_large else build()

    async def _ask(self, function: Callable[[Any], object]) -> object:
        result = function(self._request)
        return await result if inspect.isawaitable(result) else result

    async def _run_without_transaction(self) -> Response:
        """A dependency that yields may commit after the response. The hooks wait for that."""
        setattr(self._request, "idempotency", self._exchange.context())
        response: Response | None = None

        async def run_hooks(kind: object, error: BaseException | None, traceback: object) -> None:
            if error is None and response is not None and response.status_code < 400:
                await self._exchange.run_hooks()

        async with contextlib.AsyncExitStack() as own_stack:
            (private.fastapi_stack(self._request) or own_stack).push_async_exit(run_hooks)
            response = await self._endpoint(self._request)
        self._warn_of_late_field(self._request)
        assert response is not None
        return response

    async def _run_again(self) -> HandlerResponse:
        return await self._run(asgi.again(self._request, await self._request.body()))

    async def _run(self, request: Request) -> HandlerResponse:
        """Runs the endpoint, and the application's handler for its exception."""
        setattr(request, "idempotency", self._exchange.context())
        sessions.share_open_sessions()
        error = None
        try:
            response = await self._run_with_dependencies(request)
        except Exception as exception:
            response = await self._whole(await _handle(request, exception))
            if not isinstance(exception, (HTTPException, RequestValidationError)):
                error = exception
        headers, body = response.headers.items(), bytes(response.body)
        return HandlerResponse(response, response.status_code, headers, body, error)

    async def _run_with_dependencies(self, request: Request) -> Response:
        """Dependencies that yield end before the transaction does."""
        async with contextlib.AsyncExitStack() as stack:
            private.fastapi_set_stack(request, stack)
            response = await self._endpoint(request)
            self._warn_of_late_field(request)
            return await self._whole(response)
        raise RuntimeError("a dependency has swallowed the exception of its endpoint")

    async def _whole(self, response: Response) -> Response:
        if hasattr(response, "body"):
            return response
        if self._exchange.request is not None:
            body = WholeBody(self._exchange.route.action)
            return await asgi.read_stream(response, self._request.scope, body)
        transaction = self._exchange.attempt.transaction
        if transaction is not None:  # the status leaves before the commit
            transaction.check(is_error=response.status_code >= 400)
        await self._admission.aclose()  # a long stream must not keep other requests out
        return await asgi.send_stream(response, self._request)

    def _warn_of_late_field(self, request: Request) -> None:
        if not any(self._form_keys) and asgi.has_read_field(request):
            self._exchange.log.warn(LATE_FIELD)


async def _handle(request: Request, error: Exception) -> Any:
    """Calls the application's handler for an exception, as Starlette finds it.

    One for every exception does not count, because such an exception is a bug.
    """
    handlers = request.app.exception_handlers
    keys: list[object] = [error.status_code] if isinstance(error, HTTPException) else []
    keys += [kind for kind in type(error).__mro__ if kind is not Exception]
    handler = next((handlers[key] for key in keys if key in handlers), None)
    if handler is None:
        raise error
    if inspect.iscoroutinefunction(handler):
        return await handler(request, error)
    return await run_in_threadpool(handler, request, error)


def _is_coroutine_function(endpoint: Any) -> bool:
    functions = (endpoint, inspect.unwrap(endpoint), endpoint.__call__)
    return any(inspect.iscoroutinefunction(function) for function in functions)


def _rendered(response: messages.Response) -> Response:
    rendered: Response = response.render(lambda status: Response(status_code=status), "body")
    return rendered
