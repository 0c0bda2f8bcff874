"""Runs the authentication of Django REST framework before the view, to find the key's user.

A credential may be valid only once, and each wrong password may be counted, so the view reuses our
result. The view authenticates again only where that could give another result.
"""

import contextlib
import functools
import re
import sys
from collections.abc import Callable, Mapping
from typing import Any

from django.db import connections
from django.http import HttpRequest

from pg_idempotency._django import private
from pg_idempotency._sql.sql_text import ONLY_CALLS, text_of

KEPT = "idempotency_authentication"  # an attribute of the request
# These methods run between ours and the view's authentication, so an override can choose a tenant.
BEFORE_AUTHENTICATION = ("dispatch", "initial", "perform_authentication")
FRAMEWORK = ("django.views.", "rest_framework.")
# The attributes of a request that belong to Django or to us, and not to a middleware.
NOT_STATE = re.compile(r"_|[A-Z]|idempotency|(environ|headers|resolver_match|scope|session)$")


def is_api_view(function: object) -> bool:
    return hasattr(getattr(function, "cls", None), "initialize_request")


def api_user_of(request: HttpRequest) -> Any:
    """Raises the error of the authentication. It can return None, as UNAUTHENTICATED_USER."""
    if not hasattr(request, KEPT):
        _watch_authentication()
        setattr(request, KEPT, Authentication(request))
    return getattr(request, KEPT).user()


class Authentication:
    """Our run of the authentication classes for one request, and what it has left behind."""

    def __init__(self, request: HttpRequest) -> None:
        self._request = request
        self._view = _view_for(request)
        self._error: Exception | None = None
        self._changes_of_request: dict[str, Any] = {}
        self._changes_of_view: dict[str, Any] = {}
        self._is_valid_for_view = False
        self._inputs: dict[str, Any] = {}

    def user(self) -> Any:
        session_user = getattr(self._request, "user", None)
        try:
            _negotiate(self._view)
            if self._error is not None:
                raise self._error
            return self._view.request.user
        finally:
            self._request.user = session_user  # a token is not a session
            self._inputs = _inputs_of(self._request)

    def run(self, api_request: Any, authenticate: Callable[[], None]) -> None:
        """Takes the place of each authentication of this request, also of the first one."""
        if api_request is self._view.request:
            self._record(authenticate)
        elif self._fits(api_request):
            self._hand_over(api_request)
        else:
            authenticate()

    def _record(self, authenticate: Callable[[], None]) -> None:
        view = self._view
        of_request, of_view = dict(vars(view.request)), dict(vars(view))
        self._is_valid_for_view = _has_only_code_of_framework(self._request.resolver_match.func)
        try:
            with contextlib.ExitStack() as stack:
                for connection in connections.all():
                    if connection.settings_dict["ATOMIC_REQUESTS"]:
                        stack.enter_context(private.django_wrapping(connection, self._execute))
                authenticate()
        except Exception as error:
            self._error = error
            raise
        finally:
            self._changes_of_request = _changes_of(view.request, of_request)
            self._changes_of_view = _changes_of(view, of_view)

    def _execute(self, execute: Callable[..., Any], sql: object, *arguments: Any) -> Any:
        """A setting such as a tenant may last only for the transaction of ATOMIC_REQUESTS."""
        if not isinstance(sql, str) or text_of(sql).settings or ONLY_CALLS.match(sql):
            self._is_valid_for_view = False
        return execute(sql, *arguments)

    def _fits(self, api_request: Any) -> bool:
        if not self._is_valid_for_view or _way_of(api_request) != _way_of(self._view.request):
            return False
        return _inputs_of(self._request) == self._inputs

    def _hand_over(self, api_request: Any) -> None:
        vars(api_request.parser_context["view"]).update(self._changes_of_view)
        private.rest_framework_update(api_request, self._changes_of_request)
        if self._error is not None:
            raise self._error


@functools.cache  # once
def _watch_authentication() -> None:
    def run(api_request: Any, authenticate: Callable[[], None]) -> None:
        kept = getattr(private.django_plain_request(api_request), KEPT, None)
        if kept is None:
            authenticate()
        else:
            kept.run(api_request, authenticate)

    private.rest_framework_around_authentication(run)


def _view_for(request: HttpRequest) -> Any:
    """A view as as_view() and dispatch() build it."""
    function, arguments, options = request.resolver_match
    view = function.cls(**function.initkwargs)
    view.action_map = getattr(function, "actions", None) or {}
    view.request, view.args, view.kwargs = request, arguments, options
    with contextlib.suppress(Exception):  # the real view reports the error
        view.setup(request, *arguments, **options)
    view.request = view.initialize_request(request, *arguments, **options)
    view.headers = {}
    return view


def _negotiate(view: Any) -> None:
    """Sets what initial() sets before it authenticates. The real view reports any error."""
    request = view.request
    request.version = request.versioning_scheme = None
    with contextlib.suppress(Exception):
        view.format_kwarg = view.get_format_suffix(**view.kwargs)
        accepted = view.perform_content_negotiation(request, force=True)
        request.accepted_renderer, request.accepted_media_type = accepted
        version = view.determine_version(request, *view.args, **view.kwargs)
        request.version, request.versioning_scheme = version


def _has_only_code_of_framework(function: Any) -> bool:
    """Whether no decorator or method of the application runs before the view authenticates."""
    base = sys.modules["rest_framework.views"].APIView
    if any(getattr(function.cls, name) != getattr(base, name) for name in BEFORE_AUTHENTICATION):
        return False
    while function is not None:
        # functools.wraps replaces __module__, but not the globals.
        if not getattr(function, "__globals__", {}).get("__name__", "").startswith(FRAMEWORK):
            return False
        function = getattr(function, "__wrapped__", None)
    return True


def _way_of(api_request: Any) -> list[type]:
    """The classes of its view and of its authenticators."""
    view = api_request.parser_context.get("view")
    return [type(one) for one in (view, *api_request.authenticators)]


def _inputs_of(request: HttpRequest) -> dict[str, Any]:
    """What process_view() of another middleware can change. Comparing it loads no lazy user."""
    headers = {name: value for name, value in request.META.items() if name.startswith("HTTP_")}
    attributes = {name: one for name, one in vars(request).items() if not NOT_STATE.match(name)}
    return {**headers, **{name: id(one) for name, one in attributes.items()}}


def _changes_of(one: object, before: Mapping[str, Any]) -> dict[str, Any]:
    """Private attributes that it had before hold the parsed body, which the view parses again."""
    return {
        name: value
        for name, value in vars(one).items()
        if name not in before or (value is not before[name] and not name.startswith("_"))
    }
