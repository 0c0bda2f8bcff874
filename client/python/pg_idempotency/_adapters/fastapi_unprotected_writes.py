"""Names the writes with a key that succeed in an application of FastAPI without meeting us.

Only the call of the application sees them all, also those that a middleware answers. It watches an
application that has protect(), or a route with our route class, and leaves others alone.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
from typing import Any, Awaitable, Callable, Iterable, Iterator

import fastapi.routing
from fastapi import FastAPI, Request
from starlette.applications import Starlette
from starlette.routing import Router
from starlette.types import Message, Receive, Scope, Send

from pg_idempotency._adapters.fastapi_routing import routed_paths_of
from pg_idempotency._exchange.unprotected_writes import ANSWERED_EARLY, is_clear_success
from pg_idempotency._exchange.messages import SAFE_METHODS
from pg_idempotency._exchange.route_name import RouteName, template_of
from pg_idempotency._exchange.routes import Rules

# In the scope. It is an object, so that a middleware's copy of the scope shares it.
VISIT = "pg_idempotency.visit"
WATCH = "idempotency_watch"  # an attribute of a protected application, and of our route class
LAYERS_MAX = 20  # of middleware around a mounted application
BY_MIDDLEWARE = ANSWERED_EARLY.format(
    cause_and_remedy="A middleware has responded. If it writes, move that work into a FastAPI "
    "route."
)

_headers: set[bytes] = set()  # that can carry a key


@dataclasses.dataclass(frozen=True)
class Watch:
    """What one call of protect() or idempotency() wants to hear of."""

    header: str
    rules_of: Callable[[Request], Awaitable[Rules]]
    warning: str


class Visit:
    """A write with a key on its way through the applications, which can be mounted."""

    def __init__(self) -> None:
        self.has_arrived = False
        self._entered: list[tuple[FastAPI, Scope]] = []  # each with the scope that it got

    def enter(self, app: FastAPI, scope: Scope) -> None:
        root_path = app.root_path or scope.get("root_path", "")
        self._entered.append((app, {**scope, "app": app, "root_path": root_path}))

    async def warn(self, parameters: dict[str, Any], is_by_middleware: bool) -> None:
        watches = [
            (watch, Request(scope))  # without its body, which is gone
            for app, scope in self._entered
            for watch in _watches_of(app)
            if watch.header in Request(scope).headers
        ]
        if watches and not any([(await one.rules_of(request)).exclude for one, request in watches]):
            watch, request = watches[0]
            path = routed_paths_of(request.scope, None)[0]
            name = RouteName(request.method, template_of(path, parameters), path)
            name.warn_once(BY_MIDDLEWARE if is_by_middleware else watch.warning)


def watch_in(owner: object, watch: Watch) -> None:
    """The owner is an application, or a route class."""
    setattr(owner, WATCH, watch)
    _headers.add(watch.header.lower().encode())
    _replace_call()


def note_arrival(scope: Scope) -> None:
    """The request has reached the package, maybe in a mounted application."""
    if VISIT in scope:
        scope[VISIT].has_arrived = True


def _watches_of(app: FastAPI) -> list[Watch]:
    if hasattr(app, WATCH):
        return [getattr(app, WATCH)]
    owners = (app.router.route_class, *_routes_in(app.routes))
    return list(dict.fromkeys(getattr(one, WATCH) for one in owners if hasattr(one, WATCH)))


def _routes_in(routes: Iterable[Any]) -> Iterator[object]:
    """Older versions of FastAPI copy the routes of an included router, and newer ones list them."""
    for one in getattr(fastapi.routing, "iter_route_contexts", iter)(routes):
        route = getattr(one, "original_route", one)
        yield route
        yield from _routes_in(getattr(route, "routes", ()))


def _is_write_with_key(scope: Scope) -> bool:
    if scope["type"] != "http" or scope["method"] in SAFE_METHODS:
        return False
    return any(name.lower() in _headers for name, _ in scope.get("headers", ()))


@functools.lru_cache(maxsize=None)  # once
def _replace_call() -> None:
    original = FastAPI.__call__

    @functools.wraps(original)
    async def call(app: FastAPI, scope: Scope, receive: Receive, send: Send) -> None:
        if _is_write_with_key(scope):
            if VISIT not in scope:
                scope[VISIT] = Visit()
                send = functools.partial(_send_and_warn, scope, send)
            scope[VISIT].enter(app, scope)
        await original(app, scope, receive, send)

    setattr(FastAPI, "__call__", call)


def _has_reached_endpoint(scope: Scope) -> bool:
    """A mounted application is the endpoint until it has chosen one of its own routes."""
    layer = scope.get("endpoint")
    if layer is None:
        return False
    for _ in range(LAYERS_MAX):
        if isinstance(layer, (Starlette, Router)):
            return False
        layer = getattr(layer, "app", None)  # a middleware keeps the application that it wraps here
    return True


async def _send_and_warn(scope: Scope, send: Send, message: Message) -> None:
    visit: Visit = scope[VISIT]
    if message["type"] == "http.response.start" and not visit.has_arrived:
        status, is_by_middleware = message["status"], not _has_reached_endpoint(scope)
        if is_clear_success(status) or (status in (301, 302) and not is_by_middleware):
            with contextlib.suppress(Exception):  # the function routes() may need the body
                await visit.warn(scope.get("path_params", {}), is_by_middleware)
    await send(message)
