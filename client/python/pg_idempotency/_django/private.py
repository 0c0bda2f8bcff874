"""All uses of names that Django, its REST framework and django-ninja do not document.

tests/versions.sh tests these uses with the oldest and the newest versions.
"""

import contextlib
import functools
import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import Any, Protocol

from django.http import HttpRequest, HttpResponse, QueryDict

DJANGO_BACKEND = ("django.db.backends.base.base", "django.db.backends.postgresql.base")


class DjangoLender(Protocol):
    """Takes the calls that would reach the connection of the driver."""

    needs_rollback: bool  # the flag of set_rollback() outside of atomic()

    def lend_cursor(self, cursor: Any) -> Any:
        """Returns the cursor that the handler gets."""

    def set_autocommit(self, autocommit: bool) -> None:
        """Django turns it off when a transaction begins."""

    def commit_work(self) -> None:
        """In place of COMMIT."""

    def roll_back_work(self) -> None:
        """In place of ROLLBACK."""

    def note_savepoint(self) -> str:
        """In place of a savepoint in autocommit mode."""

    def roll_back_to_noted(self, savepoint: str) -> None:
        """In place of a rollback to a savepoint of note_savepoint()."""

    def close_lent(self) -> None:
        """In place of closing the connection."""

    def connect_again(self) -> None:
        """In place of opening another one."""

    def add_hook(self, hook: Callable[[], object]) -> None:
        """Takes a function for after the real commit."""


@contextlib.contextmanager
def django_lent(connection: Any, lender: DjangoLender) -> Iterator[None]:
    """Makes a connection of Django believe that it is in autocommit mode, outside of atomic()."""
    kind = type(connection)

    def on_commit(func: Callable[[], object], *arguments: Any, **options: Any) -> None:
        if connection.in_atomic_block or not connection.autocommit or not callable(func):
            kind.on_commit(connection, func, *arguments, **options)
        else:
            lender.add_hook(func)

    def hand_over_hooks() -> None:
        entries, connection.run_on_commit = connection.run_on_commit, []
        for entry in entries:
            lender.add_hook(entry[1])

    def savepoint() -> Any:
        return lender.note_savepoint() if connection.autocommit else kind.savepoint(connection)

    def savepoint_rollback(sid: str) -> None:
        if connection.autocommit:
            lender.roll_back_to_noted(sid)
        else:
            kind.savepoint_rollback(connection, sid)

    def get_rollback() -> bool:
        return bool((connection if connection.in_atomic_block else lender).needs_rollback)

    def set_rollback(rollback: bool) -> None:
        (connection if connection.in_atomic_block else lender).needs_rollback = rollback

    replaced = {
        "autocommit": True,
        "in_atomic_block": False,
        "atomic_blocks": [],
        "savepoint_ids": [],
        "commit_on_exit": True,
        "needs_rollback": False,
        "run_on_commit": [],
        "run_commit_hooks_on_set_autocommit_on": False,
        "create_cursor": lambda name=None: lender.lend_cursor(kind.create_cursor(connection, name)),
        "_set_autocommit": lender.set_autocommit,
        "_commit": lender.commit_work,
        "_rollback": lender.roll_back_work,
        "close": lender.close_lent,
        "connect": lender.connect_again,
        "on_commit": on_commit,
        "run_and_clear_commit_hooks": hand_over_hooks,
        "savepoint": savepoint,
        "savepoint_rollback": savepoint_rollback,
        "get_rollback": get_rollback,
        "set_rollback": set_rollback,
    }
    attributes = vars(connection)
    before = {name: attributes[name] for name in replaced if name in attributes}
    attributes.update(replaced)
    compiler = connection.ops.compiler
    connection.ops.compiler = lambda name: _allowing_row_locks(compiler(name))
    try:
        yield
    finally:
        connection.ops.compiler = compiler
        for name in replaced:
            del attributes[name]
        attributes.update(before)


@functools.cache
def _allowing_row_locks(compiler: Any) -> Any:
    """Django refuses select_for_update() outside of atomic(). We hold its lock until the commit."""

    def as_sql(self: Any, *arguments: Any, **options: Any) -> Any:
        before, self.connection.autocommit = self.connection.autocommit, False
        try:
            return compiler.as_sql(self, *arguments, **options)
        finally:
            self.connection.autocommit = before

    is_select = compiler.__name__ == "SQLCompiler"
    return type(compiler.__name__, (compiler,), {"as_sql": as_sql}) if is_select else compiler


class DjangoWatch(Protocol):
    """Sees the work of each connection. Django has no hooks for most of it."""

    def cursor(self, connection: Any, cursor: Any) -> Any:
        """Returns what Django uses in place of a new cursor of the driver."""

    def commit(self, connection: Any, send_commit: Callable[[], object]) -> None:
        """In place of COMMIT."""

    def before_rollback(self, connection: Any) -> None:
        """Its transaction ends with ROLLBACK."""

    def before_close(self, connection: Any) -> None:
        """It closes or goes back to its pool, which ends its transaction too."""

    def hook_before_others(self) -> Callable[[], object] | None:
        """Returns a function that has to run before a hook of on_commit(), if any."""

    def connecting(self) -> AbstractContextManager[None]:
        """Encloses connect()."""

    def native_for_caller(self, connection: Any, native: Any) -> Any:
        """Returns what code outside of the backend gets for connection.connection, if it is set."""


def django_watch(kind: Any, watch: DjangoWatch) -> None:
    """Changes the base class of connections, because each thread has objects of its own."""
    prepare_cursor, commit, roll_back = kind._prepare_cursor, kind._commit, kind._rollback
    connect, close, on_commit = kind.connect, kind.close, kind.on_commit

    def watched_connect(self: Any) -> None:
        with watch.connecting():
            connect(self)

    def watched_close(self: Any) -> None:
        watch.before_close(self)
        close(self)

    def watched_roll_back(self: Any) -> None:
        watch.before_rollback(self)
        roll_back(self)

    def watched_on_commit(self: Any, func: Any, *arguments: Any, **options: Any) -> None:
        first = watch.hook_before_others()
        if first is not None and callable(func):
            on_commit(self, first)
        on_commit(self, func, *arguments, **options)

    def get_native(self: Any) -> Any:
        native = self.__dict__.get("connection")
        # Django reads this four times for each statement, even in a request without a key.
        if native is None or sys._getframe(1).f_globals.get("__name__") in DJANGO_BACKEND:
            return native
        return watch.native_for_caller(self, native)

    def set_native(self: Any, native: Any) -> None:
        vars(self)["connection"] = native

    kind._prepare_cursor = lambda self, cursor: prepare_cursor(self, watch.cursor(self, cursor))
    kind._commit = lambda self: watch.commit(self, lambda: commit(self))
    kind._rollback = watched_roll_back
    kind.connect = functools.wraps(connect)(watched_connect)
    kind.close = functools.wraps(close)(watched_close)
    kind.on_commit = functools.wraps(on_commit)(watched_on_commit)
    kind.connection = property(get_native, set_native)


def django_before_search(handler: Any, known_match: Callable[[HttpRequest], Any]) -> None:
    """Makes a class of handlers search the routes only if known_match() returns None."""
    search = handler.resolve_request

    @functools.wraps(search)
    def resolve_request(self: Any, request: HttpRequest) -> Any:
        return known_match(request) or search(self, request)

    handler.resolve_request = resolve_request


def django_around_middleware(
    handler: Any, around: Callable[..., Any], around_async: Callable[..., Any]
) -> None:
    """Makes a class of handlers pass its call of all middleware to one of these functions."""
    respond, respond_async = handler.get_response, handler.get_response_async

    @functools.wraps(respond)
    def get_response(self: Any, request: HttpRequest) -> Any:
        return around(lambda: respond(self, request))

    @functools.wraps(respond_async)
    async def get_response_async(self: Any, request: HttpRequest) -> Any:
        return await around_async(lambda: respond_async(self, request))

    handler.get_response, handler.get_response_async = get_response, get_response_async


def django_put_hook_first(connection: Any, hook: Callable[[], object]) -> None:
    """Like on_commit() inside of atomic(), but the hook runs before the earlier ones."""
    connection.on_commit(hook)
    connection.run_on_commit.insert(0, connection.run_on_commit.pop())


def django_has_hook(connection: Any, hook: Callable[[], object]) -> bool:
    """Whether a function of on_commit() still waits for its commit."""
    return any(entry[1] is hook for entry in connection.run_on_commit)


@contextlib.contextmanager
def django_wrapping(connection: Any, wrapper: Callable[..., Any]) -> Iterator[None]:
    """Like Django's execute_wrapper(), but removes exactly this wrapper at the end.

    execute_wrapper() removes the last wrapper in the list. That is the application's wrapper, if a
    receiver of the signal connection_created has added one in the meantime.
    """
    connection.execute_wrappers.append(wrapper)
    try:
        yield
    finally:
        if wrapper in connection.execute_wrappers:
            connection.execute_wrappers.remove(wrapper)


def django_connect(connection: Any) -> None:
    """Does what cursor() does first: it checks the health of an old connection, and connects."""
    connection.close_if_health_check_failed()
    connection.ensure_connection()


def django_native(connection: Any) -> Any:
    """Returns the driver's connection, or None if Django is not connected.

    Reading connection.connection would tell DjangoWatch that somebody uses the driver.
    """
    return vars(connection).get("connection")


class DjangoUnused:
    """Replaces ensure_connection() until its next call. Django calls it before each use."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    def __call__(self) -> None:
        vars(self._connection).pop("ensure_connection", None)
        self._connection.ensure_connection()


def django_note_unused(connection: Any) -> None:
    vars(connection).setdefault("ensure_connection", DjangoUnused(connection))


def django_is_unused(connection: Any) -> bool:
    """Since django_note_unused()."""
    return isinstance(vars(connection).get("ensure_connection"), DjangoUnused)


def django_is_in_test_case(connection: Any) -> bool:
    return any(block._from_testcase for block in connection.atomic_blocks)


def django_is_lent(connection: Any) -> bool:
    return "_commit" in vars(connection)


def django_read_form(request: HttpRequest) -> QueryDict | None:
    """The fields of the form if somebody has read them, or else None."""
    return vars(request).get("_post")


def django_plain_request(request: HttpRequest) -> HttpRequest:
    """Django REST framework wraps it."""
    return getattr(request, "_request", request)


def django_has_read_body(request: HttpRequest) -> bool:
    return bool(request._read_started)


def django_stream(request: HttpRequest) -> Any:
    return request._stream


def django_swap_stream(request: HttpRequest, stream: Any) -> None:
    request._stream = stream


def django_set_stream(request: HttpRequest, stream: Any) -> None:
    """The view can read it as a body that nobody has touched."""
    request._stream = stream
    if not hasattr(request, "_body"):  # else Django REST framework has to use that
        request._read_started = False


def django_move_closers(source: HttpResponse, target: HttpResponse) -> None:
    """response.close() would close the connection too, so the new response closes the files."""
    target._resource_closers = source._resource_closers


def django_model_labels(instance: Any) -> list[str]:
    """Such as auth.user. A proxy has that of its concrete model too. Other objects have none."""
    meta = getattr(instance, "_meta", None)
    return [] if meta is None else [meta.concrete_model._meta.label_lower, meta.label_lower]


# Django REST framework


def rest_framework_around_authentication(run: Callable[[Any, Callable[[], None]], None]) -> None:
    """run() gets each request in place of its authentication, and a function that authenticates."""
    kind = sys.modules["rest_framework.request"].Request
    original = kind._authenticate

    @functools.wraps(original)
    def authenticate(self: Any) -> None:
        run(self, functools.partial(original, self))

    kind._authenticate = authenticate


def rest_framework_update(request: Any, attributes: Mapping[str, Any]) -> None:
    """Gives a request the attributes that the authentication of another one has set."""
    vars(request).update(attributes)
    for name in ("user", "auth"):  # their setters also reach the request of Django
        if f"_{name}" in attributes:
            setattr(request, name, attributes[f"_{name}"])


# django-ninja


def ninja_operation(view: Any, method: str) -> Any:
    """The operation for a method, or None. The view is a method of a PathView, or a closure."""
    view = inspect.unwrap(view)
    if not str(getattr(view, "__module__", "")).startswith("ninja"):
        return None
    cells = getattr(view, "__closure__", None) or ()
    owners = [getattr(view, "__self__", None), *(cell.cell_contents for cell in cells)]
    operations = (one for owner in owners for one in getattr(owner, "operations", ()))
    return next((operation for operation in operations if method in operation.methods), None)


def ninja_authentication(operation: Any, request: Any) -> Any:
    """A function of the request. It sets request.auth, or returns the response for an error."""
    if getattr(operation, "csrf_exempt", False):
        request._ninja_csrf_exempt = True
    return operation._run_authentication
