"""The header Idempotency-Key for Django. Put IdempotencyMiddleware last in MIDDLEWARE."""
from __future__ import annotations

import copy
from typing import Any, Callable, cast

from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.exceptions import BadRequest, PermissionDenied, RequestDataTooBig
from django.core.exceptions import SuspiciousOperation
from django.db import DEFAULT_DB_ALIAS, DatabaseError, InterfaceError
from django.db import connections, router, transaction
from django.http import Http404, HttpResponse
from django.urls import Resolver404, resolve

from pg_idempotency import django_request, private, wsgi
from pg_idempotency.django_transaction import DjangoDatabase
from pg_idempotency.exchange import Exchange
from pg_idempotency.failure import DatabaseFailure, looks_lost
from pg_idempotency.forms import FIELD, idempotency_field
from pg_idempotency.messages import SAFE_METHODS, HandlerResponse, KeyedRequest, Response, Route
from pg_idempotency.messages import WholeBody, problem
from pg_idempotency.routes import HEADER, RouteOptions, Routes, checked_header
from pg_idempotency.runner import Runner, run_blocking

HTTP_EXCEPTIONS = (Http404, PermissionDenied, BadRequest, SuspiciousOperation)
ANONYMOUS = (
    "got an Idempotency-Key in an anonymous request, where it has no effect. If your views "
    "authenticate users, override IdempotencyMiddleware.principal."
)
UNREAD_FIELD = (
    f"got a large form whose {FIELD} has no effect, because the view reads the upload itself. "
    "Remove csrf_exempt, or send the header Idempotency-Key."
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
        user_id = getattr(user_of(request), "pk", None)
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
        return _rendered(self._respond(request, view))

    def _respond(self, request: Any, view: View) -> Response:
        exchange = view.exchange
        if exchange.route.rules.exclude:
            return run_blocking(exchange.respond_without_transaction(view.run_once))
        header = request.headers.get(self.header)
        form_keys = view.form_keys = django_request.form_keys_of(request)
        wants_key = exchange.route.wants_key(header, form_keys)
        user = exchange.user_of(self.principal(request)) if wants_key else None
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


class Refused(Exception):
    """Another middleware, such as the one for CSRF, refused the request before its view."""

    def __init__(self, response: Any) -> None:
        self.response = response


class View:
    """Runs the view of one request, and collects what the middleware's hooks learn about it."""

    def __init__(self, request: Any, exchange: Exchange, get_response: Callable[[Any], Any]):
        self.exchange = exchange
        self.form_keys: list[str] = []
        self.is_reached = False
        self._request = request
        self._get_response = get_response
        self._exception: Exception | None = None
        self._has_run_statement = False

    def respond(self, keyed: KeyedRequest) -> Response:
        snapshot = Snapshot(self._request)

        async def attempt() -> HandlerResponse:
            if self.exchange.attempt.number > 1:
                snapshot.restore()
            return self._run_keyed()

        try:
            response = run_blocking(self.exchange.respond(keyed, attempt))
        except Refused as refused:  # that is not stored
            return Response(refused.response.status_code, original=refused.response)
        if response.original is None:
            snapshot.restore_session()  # its changes belong to a run that does not count
        return response

    async def run_once(self) -> HandlerResponse:
        response = self._run()
        return HandlerResponse(response, response.status_code)

    def note_statement(self, execute: Callable[..., Any], *arguments: Any) -> Any:
        self._has_run_statement = True
        return execute(*arguments)

    def note_exception(self, exception: Exception) -> Any:
        """Returns a response if Django must not report the exception as a bug."""
        self._exception = exception
        if self.exchange.request is not None:
            return HttpResponse(status=503) if self.exchange.takes_care_of(exception) else None
        is_database_error = isinstance(exception, (DatabaseError, InterfaceError))
        if self._has_run_statement and is_database_error and looks_lost(exception):
            failure = DatabaseFailure(exception, is_lost=True)
            return _rendered(self.exchange.outcome_unknown(failure))
        return None

    def _run(self) -> Any:
        self.is_reached, self._exception = False, None
        response = self._get_response(self._request)
        if not any(self.form_keys) and django_request.has_unread_field(self._request):
            self.exchange.log.warn(UNREAD_FIELD)
        return response

    def _run_keyed(self) -> HandlerResponse:
        response = self._run()
        if not self.is_reached:
            raise Refused(response)
        if response.streaming:
            response = _whole(response, WholeBody(self.exchange.route.action))
        return HandlerResponse(
            response,
            response.status_code,
            list(response.headers.items()),
            response.content,
            error=None if isinstance(self._exception, HTTP_EXCEPTIONS) else self._exception,
            error_page=None if self._exception is None else "",
            has_effect=response.status_code < 400 and _save_session(self._request),
        )


class Snapshot:
    """The request as it was before its view ran."""

    def __init__(self, request: Any) -> None:
        self._request = request
        self._attributes = dict(vars(request))
        self._session = getattr(request, "session", None)
        self._session_attributes = _copied(getattr(self._session, "__dict__", {}))

    def restore(self) -> None:
        vars(self._request).update(self._attributes)  # the view may have replaced request.POST
        for _, files in self._request.FILES.lists():
            for file in files:
                file.seek(0)
        self.restore_session()

    def restore_session(self) -> None:
        if self._session_attributes:
            vars(self._session).clear()
            vars(self._session).update(_copied(self._session_attributes))


def user_of(request: Any) -> Any:
    """The user. Django REST framework authenticates in the view, which is too late."""
    view, user = request.resolver_match.func, getattr(request, "user", None)
    is_rest_framework = hasattr(getattr(view, "cls", None), "initialize_request")
    if not is_rest_framework:
        return request.user
    if user is not None and user.is_authenticated:
        return user
    instance = view.cls(**view.initkwargs)
    instance.action_map = getattr(view, "actions", None) or {}
    try:
        return instance.initialize_request(request).user or user  # UNAUTHENTICATED_USER can be None
    except Exception as error:
        if not hasattr(error, "status_code"):
            raise
        return user  # the view sends the error
    finally:
        request.user = user  # the view authenticates again, and a token is not a session


def _copied(attributes: dict[str, Any]) -> dict[str, Any]:
    return {
        name: copy.deepcopy(value) if isinstance(value, dict) else value
        for name, value in attributes.items()
    }


def _save_session(request: Any) -> bool:
    """Returns whether the view has changed a session that is stored on the server.

    Django saves it after our commit. One in the database is saved now too, with the key.
    """
    session = getattr(request, "session", None)
    if session is None or not getattr(session, "modified", False) or session.is_empty():
        return False
    if hasattr(session, "get_model_class"):
        session.save()
    return not type(session).__module__.endswith(".signed_cookies")


def _whole(response: Any, body: WholeBody) -> Any:
    """Reads a streamed response to its end."""

    async def read() -> None:
        async for part in response.streaming_content:
            body.add([part])

    if getattr(response, "is_async", False):
        cast(Any, async_to_sync)(read)()
    else:
        body.add(response)
    whole = HttpResponse(bytes(body), status=response.status_code, headers=response.headers)
    whole.cookies = response.cookies
    private.django_move_closers(response, whole)
    return whole


def _rendered(response: Response) -> Any:
    return response.render(lambda status: HttpResponse(status=status), "content")
