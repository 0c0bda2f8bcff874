"""Warns of writes with a key that succeed in a Flask application without reaching a view."""

import contextlib
import types
from collections.abc import Callable
from typing import Any

import flask

from pg_idempotency._exchange.messages import SAFE_METHODS
from pg_idempotency._exchange.route_name import RouteName, template_of
from pg_idempotency._exchange.routes import Routes
from pg_idempotency._exchange.unprotected_writes import ANSWERED_EARLY, PACKAGE_NOT_REACHED
from pg_idempotency._exchange.unprotected_writes import is_clear_success
from pg_idempotency._flask import request as flask_request
from pg_idempotency._servers import wsgi_input

# The entry of the WSGI environ that says whether the request has reached this package. Its value is
# a mutable object, so that a middleware's copy of the environ shares it.
VISIT = "pg_idempotency.visit"
NO_VIEW = PACKAGE_NOT_REACHED.format(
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
    """Records that the request has reached this package, maybe in a mounted application."""
    if VISIT in environ:
        environ[VISIT].has_arrived = True


class Watch:
    """Watches the responses of one application for writes with a key that reached no view."""

    def __init__(self, app: flask.Flask, routes: Routes, header: str) -> None:
        self._app = app
        self._routes = routes
        self._variable = wsgi_input.variable_of(header)

    def watching(self, environ: dict[str, Any], start_response: StartResponse) -> StartResponse:
        """Returns start_response, wrapped with our check if the request is a write with a key."""
        if self._variable not in environ or environ["REQUEST_METHOD"].upper() in SAFE_METHODS:
            return start_response
        visit = environ.setdefault(VISIT, types.SimpleNamespace(has_arrived=False))
        # Copy the environ, because a middleware that mounts applications changes the path in it.
        as_received = dict(environ)

        def start(status: str, *arguments: Any, **options: Any) -> Any:
            if not visit.has_arrived and is_clear_success(int(status[:3])):
                visit.has_arrived = True  # so that an enclosing application does not warn again
                # The application's routes() may raise an exception for a request without a view.
                with contextlib.suppress(Exception):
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
        """Whether the request's URL belongs to a view.

        If a WSGI middleware has responded, Flask has not matched the URL, so we match it here.
        """
        if request.url_rule is not None:
            return True
        urls = self._app.create_url_adapter(request)
        return urls is not None and urls.test()
