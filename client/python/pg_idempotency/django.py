"""The header Idempotency-Key for Django. Put IdempotencyMiddleware last in MIDDLEWARE."""
from __future__ import annotations

from typing import Any, Callable

from django.conf import settings
from django.core.exceptions import RequestDataTooBig
from django.db import DEFAULT_DB_ALIAS, connections, router, transaction
from django.urls import Resolver404, resolve

from pg_idempotency import django_request, private, wsgi
from pg_idempotency.django_transaction import DjangoDatabase
from pg_idempotency.django_users import user_id_of
from pg_idempotency.django_users import user_of as user_of  # noqa: F401 (subclasses can call it)
from pg_idempotency.django_view import Refused, View, rendered
from pg_idempotency.exchange import Exchange
from pg_idempotency.forms import idempotency_field
from pg_idempotency.messages import SAFE_METHODS, KeyedRequest, Response, Route, problem
from pg_idempotency.routes import HEADER, RouteOptions, Routes, checked_header
from pg_idempotency.runner import Runner, run_blocking

ANONYMOUS = (
    "got an Idempotency-Key in an anonymous request, where it has no effect. If your views "
    "authenticate users, override IdempotencyMiddleware.principal."
)

_databases: dict[str, DjangoDatabase] = {}  # by alias


class IdempotencyMiddleware:
    """Runs a request with a key in one transaction, which also holds the key and the response.

    Requests without a key run as they would without this class: ATOMIC_REQUESTS and atomic()
    decide about their transactions.
    """

    using: str = DEFAULT_DB_ALIAS
    routes: RouteOptions | None = None  # the default is the setting IDEMPOTENCY_ROUTES
    header: str = HEADER

    def __init__(self, get_response: Callable[[Any], Any]) -> None:
        self.get_response = get_response
        default = getattr(settings, "IDEMPOTENCY_ROUTES", None)
        self._routes = Routes(default if self.routes is None else self.routes)
        checked_header(self.header)

    def principal(self, request: Any) -> object:
        """Returns the id of the user that the key belongs to. With None, the key has no effect."""
        user_id = user_id_of(request)
        view = request.idempotency_view
        if user_id is None and (self.header in request.headers or any(view.form_keys)):
            view.exchange.log.warn(ANONYMOUS)
        return user_id

    def tenant(self, request: Any) -> object:
        """Returns an id that separates the keys of equal users, or None."""
        return None

    def location(self, request: Any) -> str | None:
        """Returns the header Location for a 201, such as '/orders/{resource_id}', or None."""
        return None

    def __call__(self, request: Any) -> Any:
        request.idempotency_field = idempotency_field
        if request.method in SAFE_METHODS:
            return self.get_response(request)
        try:
            match = resolve(request.path_info, getattr(request, "urlconf", None))
        except Resolver404:
            return self.get_response(request)
        request.resolver_match = match
        if self.using not in _databases:
            _databases.setdefault(self.using, DjangoDatabase(self.using))
        path = wsgi.bytes_of(django_request.path_of(request))
        rules = self._routes.rules_for(request.method, path)
        route = Route.of(f"{request.method} /{match.route}", match.func, rules)
        correlation_id = request.headers.get("Correlation-Id")
        exchange = Exchange(_databases[self.using], Runner(), route, correlation_id)
        view = request.idempotency_view = View(request, exchange, self.get_response)
        request.idempotency = exchange.context()
        return rendered(self._respond(request, view))

    def _respond(self, request: Any, view: View) -> Response:
        exchange = view.exchange
        if exchange.route.rules.exclude:
            return run_blocking(exchange.respond_without_transaction(view.run_once))
        header = request.headers.get(self.header)
        form_keys = view.form_keys = django_request.form_keys_of(request)
        wants_key = exchange.route.wants_key(header, form_keys)
        try:
            user = exchange.user_of(self.principal(request)) if wants_key else None
        except Refused as refused:
            return refused.response
        if user is None:
            with connections[self.using].execute_wrapper(view.note_statement):
                return run_blocking(exchange.respond_without_transaction(view.run_once))
        try:
            keyed = KeyedRequest.of(
                django_request.described(request),
                exchange.route.rules,
                user=user,
                tenant=exchange.tenant_of(self.tenant(request)),
                header=header,
                form_keys=form_keys,
                location=self.location(request),
            )
        except RequestDataTooBig as error:
            return problem(413, "content_too_large", str(error), exchange.log.correlation_id)
        return view.respond(keyed)

    def process_view(self, request: Any, function: Any, *arguments: Any) -> None:
        view: View | None = getattr(request, "idempotency_view", None)
        if view is not None:
            view.is_reached = True
            if view.exchange.route.in_steps:
                transaction.non_atomic_requests(self.using)(function)

    def process_exception(self, request: Any, exception: Exception) -> Any:
        view: View | None = getattr(request, "idempotency_view", None)
        return None if view is None else view.note_exception(exception)


class PrimaryRouter:
    """Makes a keyed request read from the database that it writes to, where its rows are visible.

    Put it first in DATABASE_ROUTERS if you read from replicas.
    """

    def db_for_read(self, model: Any, **hints: Any) -> str | None:
        primary: str = router.db_for_write(model, **hints)
        return primary if private.django_is_lent(connections[primary]) else None
