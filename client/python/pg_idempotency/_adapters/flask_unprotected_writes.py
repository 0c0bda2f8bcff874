"""Names the writes with a key that succeed in an application of Flask without reaching a view."""

from __future__ import annotations

import contextlib
import types
from typing import Any, Callable

import flask

from pg_idempotency._adapters import flask_request, wsgi_input
from pg_idempotency._exchange.unprotected_writes import ANSWERED_EARLY, NEVER_MET, is_clear_success
from pg_idempotency._exchange.messages import SAFE_METHODS
from pg_idempotency._exchange.route_name import RouteName, template_of
from pg_idempotency._exchange.routes import Routes

# In the environ. It is an object, so that a middleware's copy of the environ shares it.
VISIT = "pg_idempotency.visit"
NO_VIEW = NEVER_MET.format(
    cause_and_remedy="A before_request function, an error handler, a WSGI middleware or a mounted "
    "application has responded. Move that work into a view, or call idempotency() for the mounted "
    "application too."
)
BEFORE_VIEW = ANSWERED_EARLY.format(
    cause_and_remedy="A before_request function, an error handler or a WSGI middleware has "
    "responded in place of the view. If that code writes, move its work into the view."
)

StartResponse = Callable[..., Any]


def note_arrival(environ: dict[str, Any]) -> None:
    """The request has reached the package, maybe in a mounted application."""
    if VISIT in environ:
        environ[VISIT].has_arrived = True


class Misses:
    """Warns of the writes with a key that reach no view of one application."""

    def __init__(self, app: flask.Flask, routes: Routes, header: str) -> None:
        self._app = app
        self._routes = routes
        self._variable = wsgi_input.variable_of(header)

    def watching(self, environ: dict[str, Any], start_response: StartResponse) -> StartResponse:
        """Returns the start_response for a request. Only a write with a key gets another one."""
        if self._variable not in environ or environ["REQUEST_METHOD"].upper() in SAFE_METHODS:
            return start_response
        visit = environ.setdefault(VISIT, types.SimpleNamespace(has_arrived=False))
        as_received = dict(environ)  # a middleware that mounts applications changes the path

        def start(status: str, *arguments: Any, **options: Any) -> Any:
            if not visit.has_arrived and is_clear_success(int(status[:3])):
                visit.has_arrived = True  # so an outer application does not name it again
                with contextlib.suppress(Exception):  # the function routes() may need a view
                    self._warn(as_received)
            return start_response(status, *arguments, **options)

        return start

    def _warn(self, environ: dict[str, Any]) -> None:
        is_ours = flask.has_request_context() and flask.current_app == self._app
        request = flask.request if is_ours else self._app.request_class(environ, shallow=True)
        if not flask_request.rules_of(self._routes, request).exclude:
            template = str(request.url_rule or template_of(request.path, {}))
            name = RouteName(request.method, template, request.path)
            name.warn_once(BEFORE_VIEW if self._has_view(request) else NO_VIEW)

    def _has_view(self, request: flask.Request) -> bool:
        """If a WSGI middleware has responded, Flask has not looked for the view."""
        if request.url_rule is not None:
            return True
        urls = self._app.create_url_adapter(request)
        return urls is not None and urls.test()
