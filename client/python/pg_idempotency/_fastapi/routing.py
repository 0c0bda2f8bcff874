"""Wraps each route of a FastAPI application when a request first reaches that route.

FastAPI has no hook for the routes of included routers, and its versions copy those routes at
different times. All versions call APIRoute.handle, so we replace that method. The replacement acts
only on requests that have passed our middleware. We change no route object, because another
application can include the same route.
"""

import functools
from collections.abc import Awaitable, Callable
from typing import Any

import starlette
from fastapi import FastAPI, Request, Response
from fastapi.routing import APIRoute
from starlette.types import ASGIApp, Receive, Scope, Send

from pg_idempotency._exchange.route_name import RouteName, template_of
from pg_idempotency._fastapi import private

Endpoint = Callable[[Request], Awaitable[Response]]
MIDDLEWARE = "pg_idempotency.middleware"  # in the scope
ROOT_PATH = "pg_idempotency.root_path"  # of the application that has our middleware
# Older versions remove the root_path from the path themselves.
PATH_HAS_ROOT = tuple(map(int, starlette.__version__.split(".")[:2])) >= (0, 33)


def mount_of(scope: Scope, route: object) -> str:
    """The path at which the protected application has mounted that of a route, if it has."""
    if ROOT_PATH not in scope or hasattr(route, "has_idempotency"):
        return ""
    return _below(scope[ROOT_PATH], scope.get("root_path", ""))


def routed_paths_of(scope: Scope, route: object) -> list[str]:
    """The path within the application that has the rules, and within the outermost one."""
    root = scope.get("root_path", "")
    path = _below(root, scope["path"]) if PATH_HAS_ROOT else scope["path"]
    all_mounts = _below(scope.get("app_root_path", root), root)
    return [mount_of(scope, route) + path, all_mounts + path]


def name_of(scope: Scope, route: Any) -> RouteName:
    """The parameters that the route itself lacks are those of its mount points."""
    mount = mount_of(scope, route)
    if mount:
        parameters = scope.get("path_params", {}).items()
        of_mounts = {name: one for name, one in parameters if name not in route.param_convertors}
        mount = template_of(mount, of_mounts, has_other_ids=False)
    return RouteName(scope["method"], mount + route.path, routed_paths_of(scope, route)[0])


def _below(prefix: str, path: str) -> str:
    prefix = prefix.rstrip("/")
    return path[len(prefix) :] if f"{path}/".startswith(f"{prefix}/") else path


def wrap_routes(app: FastAPI, wrap: Callable[[Any, Endpoint], Endpoint]) -> None:
    try:
        app.add_middleware(WrapRoutes, wrap=wrap)
    except RuntimeError:  # the caller is the lifespan, so Starlette has built its middleware
        stack: Any = app.middleware_stack
        is_restart = isinstance(stack, WrapRoutes)  # as in tests. The new engine takes over.
        app.middleware_stack = WrapRoutes(stack.app if is_restart else stack, wrap)


class WrapRoutes:
    """A middleware that says how to wrap the routes below it."""

    def __init__(self, app: ASGIApp, wrap: Callable[[Any, Endpoint], Endpoint]) -> None:
        self.app = app
        self._wrap = wrap
        self._apps: dict[int, tuple[Any, ASGIApp]] = {}  # the route is kept, so its id stays
        _replace_handle()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope[MIDDLEWARE], scope[ROOT_PATH] = self, scope.get("root_path", "")
        await self.app(scope, receive, send)

    def app_for(self, route: APIRoute, scope: Scope) -> ASGIApp | None:
        """Returns None if the route has to respond by itself."""
        included = private.fastapi_as_included(route, scope)
        if not private.fastapi_has_own_app(included):
            return None  # we would skip the code that somebody has put around it
        if scope["method"] not in included.methods or hasattr(route, "has_idempotency"):
            return None
        if id(included) not in self._apps:
            app = private.fastapi_app(route, included, functools.partial(self._wrap, included))
            self._apps[id(included)] = included, app
        return self._apps[id(included)][1]


@functools.cache
def _replace_handle() -> None:
    original = APIRoute.handle

    async def handle(route: APIRoute, scope: Scope, receive: Receive, send: Send) -> None:
        app = scope[MIDDLEWARE].app_for(route, scope) if MIDDLEWARE in scope else None
        await (app or functools.partial(original, route))(scope, receive, send)

    setattr(APIRoute, "handle", handle)
