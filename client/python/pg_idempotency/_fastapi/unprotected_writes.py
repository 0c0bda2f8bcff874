"""Warns of writes with a key that succeed in a FastAPI application without reaching this package.

We wrap FastAPI.__call__, because only that method sees every request, including a request that a
middleware answers. We warn only for applications that use protect() or our route class.
"""

import contextlib
import dataclasses
import functools
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Any

import fastapi.routing
from fastapi import FastAPI, Request
from starlette.applications import Starlette
from starlette.routing import Router
from starlette.types import Message, Receive, Scope, Send

from pg_idempotency._exchange.messages import SAFE_METHODS
from pg_idempotency._exchange.route_name import RouteName, template_of
from pg_idempotency._exchange.routes import Rules
from pg_idempotency._exchange.unprotected_writes import ANSWERED_EARLY, is_clear_success
from pg_idempotency._fastapi.routing import routed_paths_of
from pg_idempotency._sqlalchemy import fixtures

# The entry of the ASGI scope that holds the request's Visit. A Visit is a mutable object, so a
# middleware's copy of the scope shares it.
VISIT = "pg_idempotency.visit"
# The attribute that holds the Watch, on an application after protect() and on our route class.
WATCH = "idempotency_watch"
LAYERS_MAX = 20  # how many layers of middleware we unwrap to find a mounted application
BY_MIDDLEWARE = ANSWERED_EARLY.format(
    cause_and_remedy="A middleware has responded. If it writes, move that work into a FastAPI "
    "route."
)

_headers: set[bytes] = set()  # the names of all headers that can carry a key


@dataclasses.dataclass(frozen=True)
class Watch:
    """The options of one call of protect() or idempotency() that the warnings need."""

    header: str
    rules_of: Callable[[Request], Awaitable[Rules]]
    warning: str


class Visit:
    """Follows one write with a key through an application and the applications mounted in it."""

    def __init__(self) -> None:
        self.has_arrived = False
        # The applications that the request has entered, each with the scope that it received.
        self._entered: list[tuple[FastAPI, Scope]] = []

    def enter(self, app: FastAPI, scope: Scope) -> None:
        root_path = app.root_path or scope.get("root_path", "")
        self._entered.append((app, {**scope, "app": app, "root_path": root_path}))

    async def warn(self, parameters: dict[str, Any], is_by_middleware: bool) -> None:
        watches = [
            (watch, Request(scope))  # this Request has no body, which is gone by now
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
    """Turns the warnings on for an owner, which is an application or a route class."""
    setattr(owner, WATCH, watch)
    _headers.add(watch.header.lower().encode())
    _replace_call()


def note_arrival(scope: Scope) -> None:
    """Records that the request has reached this package, maybe in a mounted application."""
    if VISIT in scope:
        scope[VISIT].has_arrived = True


def _watches_of(app: FastAPI) -> list[Watch]:
    if hasattr(app, WATCH):
        return [getattr(app, WATCH)]
    owners = (app.router.route_class, *_routes_in(app.routes))
    return list(dict.fromkeys(getattr(one, WATCH) for one in owners if hasattr(one, WATCH)))


def _routes_in(routes: Iterable[Any]) -> Iterator[object]:
    """Yields all routes, including those of mounted applications and included routers.

    Older versions of FastAPI copy the routes of an included router. Newer versions list them in
    iter_route_contexts().
    """
    for one in getattr(fastapi.routing, "iter_route_contexts", iter)(routes):
        route = getattr(one, "original_route", one)
        yield route
        yield from _routes_in(getattr(route, "routes", ()))


def _is_write_with_key(scope: Scope) -> bool:
    if scope["type"] != "http" or scope["method"] in SAFE_METHODS:
        return False
    return any(name.lower() in _headers for name, _ in scope.get("headers", ()))


@functools.cache  # so that we wrap the method only once
def _replace_call() -> None:
    original = FastAPI.__call__

    @functools.wraps(original)
    async def call(app: FastAPI, scope: Scope, receive: Receive, send: Send) -> None:
        if _is_write_with_key(scope):
            if VISIT not in scope:
                scope[VISIT] = Visit()
                send = functools.partial(_send_and_warn, scope, send)
            scope[VISIT].enter(app, scope)
        with fixtures.in_request.set(scope["type"] == "http"):
            await original(app, scope, receive, send)

    setattr(FastAPI, "__call__", call)


def _has_reached_endpoint(scope: Scope) -> bool:
    """Whether routing has found the request's endpoint. If not, a middleware has responded.

    A mounted application does not count. It is scope["endpoint"] until it has chosen a route.
    """
    layer = scope.get("endpoint")
    if layer is None:
        return False
    for _ in range(LAYERS_MAX):
        if isinstance(layer, (Starlette, Router)):
            return False
        # A middleware keeps the application that it wraps in its attribute app.
        layer = getattr(layer, "app", None)
    return True


async def _send_and_warn(scope: Scope, send: Send, message: Message) -> None:
    visit: Visit = scope[VISIT]
    if message["type"] == "http.response.start" and not visit.has_arrived:
        status, is_by_middleware = message["status"], not _has_reached_endpoint(scope)
        if is_clear_success(status) or (status in (301, 302) and not is_by_middleware):
            # The application's routes() may raise an exception, because the body is gone.
            with contextlib.suppress(Exception):
                await visit.warn(scope.get("path_params", {}), is_by_middleware)
    await send(message)
