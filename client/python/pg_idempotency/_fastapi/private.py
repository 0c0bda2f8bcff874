"""All uses of names that FastAPI and Starlette do not document.

tests/versions.sh tests these uses with the oldest and the newest versions.
"""

import contextlib
import sys
from collections.abc import Callable, Mapping
from typing import Any

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.types import Receive, Send

# FastAPI ends dependencies that yield with these stacks, which differ between its versions.
FASTAPI_STACKS = ("fastapi_inner_astack", "fastapi_astack", "fastapi_function_astack")


def fastapi_set_stack(request: Request, stack: contextlib.AsyncExitStack) -> None:
    request.scope.update(dict.fromkeys(FASTAPI_STACKS, stack))


def fastapi_set_function_stack(request: Request, stack: contextlib.AsyncExitStack) -> None:
    """For the dependencies with scope='function', which end before the response is sent."""
    request.scope["fastapi_function_astack"] = stack


def fastapi_stack(request: Request) -> contextlib.AsyncExitStack | None:
    """The stack that ends after the response. FastAPI 0.106 to 0.117 have none."""
    return next((request.scope[name] for name in FASTAPI_STACKS if name in request.scope), None)


def starlette_read_body(request: Request) -> bytes | None:
    """The body if somebody has read it, or else None. It is empty if they have not kept it."""
    return getattr(request, "_body", b"") if request._stream_consumed else None


def starlette_read_form(request: Request) -> FormData | None:
    return getattr(request, "_form", None)


def starlette_set_receive(request: Request, receive: Receive) -> None:
    request._receive = receive


def starlette_rewind(request: Request, receive: Receive) -> None:
    """Makes a request read its body again, unless it has kept it."""
    if not hasattr(request, "_body"):
        request._receive, request._stream_consumed = receive, False


def starlette_copy_attributes(source: Request, target: Request) -> None:
    """Copies what the application has set on a request, but nothing that concerns its body."""
    of_body = "_receive", "_send", "_stream_consumed", "_is_disconnected", "_body", "_json", "_form"
    vars(target).update({name: one for name, one in vars(source).items() if name not in of_body})


def starlette_send(request: Request) -> Send:
    return request._send


def fastapi_as_included(route: Any, scope: Mapping[str, Any]) -> Any:
    """The route with the prefix and the dependencies of its routers. Old versions make a copy."""
    context = scope.get("fastapi", {}).get("effective_route_context")
    return context if context is not None and context.original_route is route else route


def fastapi_has_own_app(included: Any) -> bool:
    """Whether the ASGI application of a route is still the one that FastAPI has made."""
    if not hasattr(included, "app"):
        return True  # FastAPI 0.137 to 0.141 make a new one for each request
    is_framework = included.app.__module__.startswith(("fastapi.", "starlette."))
    return bool(is_framework) and not hasattr(included.app, "__wrapped__")


def fastapi_app(route: Any, included: Any, wrap: Callable[[Any], Any]) -> Any:
    """Makes that application again, with a wrapper around its handler."""
    routing = sys.modules["fastapi.routing"]
    with contextlib.ExitStack() as stack:
        if included is not route:
            variable = routing._effective_route_context_var
            stack.callback(variable.reset, variable.set(included))
        app = routing.request_response(wrap(route.get_route_handler()))
    limit = getattr(included, "max_body_size", None)
    return app if limit is None else routing.wrap_app_with_body_limit(app, limit)
