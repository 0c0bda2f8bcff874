"""Wraps each route of an application of FastAPI, when a request first reaches it.

FastAPI has no hook for the routes of included routers, and versions differ in when they copy them.
All of them call APIRoute.handle, so we replace that. It differs only for requests that have passed
our middleware, and no route changes, because another application can include it too.
"""

from __future__ import annotations

import functools
from typing import Any, Awaitable, Callable

from fastapi import Request, Response
from fastapi.routing import APIRoute
from starlette.types import ASGIApp, Receive, Scope, Send

from pg_idempotency._adapters import private

Endpoint = Callable[[Request], Awaitable[Response]]
MIDDLEWARE = "pg_idempotency.middleware"  # in the scope
IS_SERVED = "pg_idempotency.is_served"


class WrapRoutes:
    """A middleware. It calls on_miss after a request whose route it could not wrap."""

    def __init__(
        self,
        app: ASGIApp,
        wrap: Callable[[Any, Endpoint], Endpoint],
        on_miss: Callable[[Request], None],
    ) -> None:
        self.app = app
        self._wrap = wrap
        self._on_miss = on_miss
        self._apps: dict[int, tuple[Any, ASGIApp]] = {}  # the route is kept, so its id stays
        _replace_handle()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope[MIDDLEWARE] = self
        await self.app(scope, receive, send)
        if scope["type"] == "http" and "endpoint" in scope and IS_SERVED not in scope:
            self._on_miss(Request(scope))

    def app_for(self, route: APIRoute, scope: Scope) -> ASGIApp | None:
        """Returns None if the route has to respond by itself."""
        included = private.fastapi_as_included(route, scope)
        if not private.fastapi_has_own_app(included):
            return None  # we would skip the code that somebody has put around it
        scope[IS_SERVED] = True
        if scope["method"] not in included.methods or hasattr(route, "has_idempotency"):
            return None
        if id(included) not in self._apps:
            app = private.fastapi_app(route, included, functools.partial(self._wrap, included))
            self._apps[id(included)] = included, app
        return self._apps[id(included)][1]


@functools.lru_cache(maxsize=None)
def _replace_handle() -> None:
    original = APIRoute.handle

    async def handle(route: APIRoute, scope: Scope, receive: Receive, send: Send) -> None:
        app = scope[MIDDLEWARE].app_for(route, scope) if MIDDLEWARE in scope else None
        await (app or functools.partial(original, route))(scope, receive, send)

    setattr(APIRoute, "handle", handle)
