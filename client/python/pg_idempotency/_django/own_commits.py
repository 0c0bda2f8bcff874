"""Watches Django's connections for the writes of a handler with own commits.

That covers all database aliases, in each thread that has the request's context variables.
"""

import contextlib
import functools
import threading
import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from pg_idempotency._base import callers
from pg_idempotency._base.failure import sqlstate_of
from pg_idempotency._django import outer_commit, private
from pg_idempotency._django.lease import Lease
from pg_idempotency._own_commits.outer_commit import FollowedConnections, OuterCommit
from pg_idempotency._own_commits.raw_access import StandIn, mark_for
from pg_idempotency._own_commits.statements import Call
from pg_idempotency._own_commits.watcher import Watcher
from pg_idempotency._own_commits.watcher import current_watcher, note_work_after_mark
from pg_idempotency._own_commits.watcher import rolling_back_after_error, watched_by
from pg_idempotency._sql.cursors import LentCursor, lend
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.read_only import READ_ONLY
from pg_idempotency._sql.sql_text import Text
from pg_idempotency._store.store import Query, Store

# The view has changed the role or the mode of its session.
SESSION_IS_UNFIT = ("42501", READ_ONLY)
# A transaction gets its id with its first write, and no such id is a valid UUID. A read-only
# transaction would not do, because a function can catch the refusal and go on without its write.
# The function has its older name, because another alias can lead to PostgreSQL 10 to 12.
# We never prepare it, because after DEALLOCATE ALL we would have to repeat the view's query.
FAIL_IF_WRITTEN = (
    "SELECT WHERE pg_catalog.txid_current_if_assigned()::pg_catalog.text::pg_catalog.uuid NOTNULL"
    " /* pg_idempotency repeats the query if this fails */"
)
INVALID_TEXT = "22P02"
FIND_CITUS = "SELECT 1 WHERE pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NOT NULL"
BULK_METHODS = ("executemany", "copy_expert", "copy_from", "copy_to")
# These packages take the connection of the driver, and write on it only where we see that.
FRAMEWORK = ("django", "psycopg", "psycopg2")
DRIVER = "idempotency_driver"  # an attribute of a connection


_lock = threading.Lock()
# By the driver's connection, so that a new connection notices a Citus that was added meanwhile.
_citus_answers: weakref.WeakKeyDictionary[Any, bool] = weakref.WeakKeyDictionary()


class DjangoConnections(FollowedConnections):
    def __init__(self, store: Store, lease: Lease) -> None:
        super().__init__(store)
        self._lease = lease
        self._using = lease.using
        self._has_view_begun = False

    def watch(self) -> None:
        self._has_view_begun = True
        with _lock:
            _watch_all_connections()

    def is_in_test_transaction(self) -> bool:
        return private.django_is_in_test_case(self._lease.connection)

    def follow_open_work(self, outer: OuterCommit, has_written: Callable[[Driver], bool]) -> None:
        for connection in connections.all(initialized_only=True):
            if private.django_native(connection) is not None:
                driver = _driver_of(connection, self.store)
                if has_written(driver):
                    outer_commit.follow(connection, driver, outer)

    def run_alone[T](self, function: Callable[[Query], T]) -> T:
        connection = connections[self._using]
        if _is_free(connection, self.store):
            is_borrowed = private.django_native(connection) is None
            try:
                return _run_on(connection, self.store, function)
            except Exception as error:
                if sqlstate_of(error) not in SESSION_IS_UNFIT:
                    raise
                if sqlstate_of(error) == READ_ONLY and not self._try_leaving(connection):
                    raise
            finally:
                if is_borrowed and getattr(connection, "pool", None):
                    connection.close()  # without a pool, the view would have to connect again
        with contextlib.closing(self._second_connection()) as second:
            try:
                return _run_on(second, self.store, function)
            except Exception as error:
                if sqlstate_of(error) == READ_ONLY:
                    self.store.discards.try_one()
                raise

    def release(self) -> None:
        self._lease.release()

    def end_background_work(self) -> None:
        connections.close_all()

    def has_keys(self, connection: Any) -> bool:
        """Whether an alias leads to the database of the keys."""
        ours, theirs = self._lease.connection.settings_dict, connection.settings_dict
        return ours is theirs or all(
            ours[name] == theirs[name] for name in ("HOST", "PORT", "NAME")
        )

    def _try_leaving(self, read_only: Any) -> bool:
        """Returns whether we may open another connection. Discards this one if nobody needs it.

        The view has to keep a session that it or earlier code may have prepared. If a failover has
        made that session read-only, the application notices with its next write.
        """
        if self._has_view_begun or self._lease.is_prepared():
            return not self.store.discards.are_used_up
        if not self.store.discards.try_one():
            return False
        if (native := private.django_native(read_only)) is not None:
            native.close()  # or Django's pool would keep it
        self._lease.discard()
        return True

    def _second_connection(self) -> Any:
        """Not from the pool, because all views that have one of its connections may be waiting."""
        second = connections.create_connection(self._using)
        options = dict(second.settings_dict["OPTIONS"])
        options.pop("pool", None)
        second.settings_dict = {**second.settings_dict, "OPTIONS": options}
        return second


def _driver_of(connection: Any, store: Store) -> Driver:
    attributes, native = vars(connection), private.django_native(connection)
    driver: Driver | None = attributes.get(DRIVER)
    timeout = store.database_timeout
    if driver is None or driver.native is not native or driver.timeout_option != timeout:
        driver = Driver(native, native, connection.vendor == "postgresql", timeout)
        attributes[DRIVER] = driver
    return driver


def _is_free(connection: Any, store: Store) -> bool:
    """Whether a statement of ours on it would leave the work of the view alone."""
    if connection.in_atomic_block:
        return False
    if private.django_native(connection) is None:
        return True
    return _driver_of(connection, store).has_left_transaction  # false if it is closed


def _run_on[T](connection: Any, store: Store, function: Callable[[Query], T]) -> T:
    private.django_connect(connection)
    driver = _driver_of(connection, store)

    def query(sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
        with connection.wrap_database_errors:
            return driver.rows_alone(sql, values, store.wait_timeout)

    return function(query)


class WatchedCursor(LentCursor):
    """A cursor of the driver, which Django has made while a watcher was active."""

    _connection: Any  # of Django

    @property
    def connection(self) -> Any:
        return _native_for_caller(self._connection, self._cursor.connection)

    def _execute(self, method: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        watcher, cursor, text, can_join = _watcher(), self._cursor, self._text, False
        is_usual = method == "execute" and not options and arguments and type(arguments[0]) is str
        if watcher is not None and is_usual and text.is_wrappable:
            driver = _driver_of(self._connection, watcher.connections.store)
            try:
                # With Citus, a worker would commit before our statement.
                can_join = driver.can_join(cursor) and not _has_citus(driver)
                if can_join and text.is_plain_read and _has_read(driver, cursor, *arguments):
                    return cursor if driver.returns_each_result else None  # psycopg 3 or 2
            except Exception as error:
                driver.log_if_lost(error)
                watcher.note_failure(error)
                raise
        with _statement(self._connection, text, self._call_of(method), can_join) as substitute:
            if substitute is not None:
                arguments = (substitute, *arguments[1:])
            return getattr(cursor, method)(*arguments, **options)

    def _call_of(self, method: str) -> Call:
        if getattr(self._cursor, "withhold", False):
            return Call.HELD_CURSOR
        return Call.BULK if method in BULK_METHODS else Call.SINGLE


def _has_read(driver: Driver, cursor: Any, query: str, *values: Any) -> bool:
    """Runs a plain read without the mark. Returns False if it has to be wrapped."""
    try:
        _read_or_fail(driver, cursor, query, *values)
    except Exception as error:
        if sqlstate_of(error) == INVALID_TEXT:  # if it is the query's own error, it comes again
            return False
        raise
    return True


def _read_or_fail(driver: Driver, cursor: Any, query: str, *values: Any) -> None:
    """If the query writes after all, as through a view, it rolls back with INVALID_TEXT."""
    if driver.returns_each_result:
        cursor.execute(f"{query}\n;{FAIL_IF_WRITTEN}", *values)
        return
    with rolling_back_after_error(driver):  # psycopg 2 returns only the last result of a text
        cursor.execute(driver.with_begin(query), *values)
        with driver.commit_deadline():
            driver.for_handler.run([FAIL_IF_WRITTEN, "COMMIT"])


def _has_citus(driver: Driver) -> bool:
    answer = _citus_answers.get(driver.native)
    if answer is None:
        answer = _citus_answers[driver.native] = bool(driver.rows(FIND_CITUS))
    return answer


class DjangoWatch:
    """The members of private.DjangoWatch. They differ from Django only under a watcher."""

    def cursor(self, connection: Any, cursor: Any) -> Any:
        if _watcher() is None:
            note_work_after_mark()  # we will not see the statements of this cursor
            return cursor
        is_held = getattr(cursor, "withhold", False)
        call = Call.HELD_CURSOR if is_held else Call.BULK  # for fetches, copy() and stream()
        watched = lend(cursor, lambda text: _statement(connection, text, call), WatchedCursor)
        vars(watched).update(_connection=connection)
        return watched

    def commit(self, connection: Any, send_commit: Callable[[], object]) -> None:
        left_open = outer_commit.take_transaction(connection)
        with left_open.committing() if left_open else contextlib.nullcontext():
            self._commit_with_mark(connection, send_commit)

    def _commit_with_mark(self, connection: Any, send_commit: Callable[[], object]) -> None:
        watcher = _watcher()
        if watcher is None or private.django_native(connection) is None:
            note_work_after_mark()
            send_commit()
            return
        driver = _driver_of(connection, watcher.connections.store)
        with connection.wrap_database_errors:
            watcher.commit(driver, send_commit, _has_keys(watcher, connection))

    def before_close(self, connection: Any) -> None:
        if left_open := outer_commit.take_transaction(connection):
            left_open.note_rollback()

    def before_rollback(self, connection: Any) -> None:
        self.before_close(connection)
        watcher = _watcher()
        if watcher is not None:
            watcher.note_end(_driver_of(connection, watcher.connections.store))

    def hook_before_others(self) -> Callable[[], object] | None:
        watcher = _watcher()
        if watcher is None:
            note_work_after_mark()
            return None
        return watcher.mark_first

    @contextlib.contextmanager
    def connecting(self) -> Iterator[None]:
        """The receivers of connection_created are no part of the view."""
        watcher = _watcher()
        try:
            with watched_by(None):
                yield
        except Exception as error:
            if watcher is not None:
                watcher.note_failure(error)
            raise

    def native_for_caller(self, connection: Any, native: Any) -> Any:
        return _native_for_caller(connection, native)


@functools.cache  # once, when the first route needs it
def _watch_all_connections() -> None:
    private.django_watch(BaseDatabaseWrapper, DjangoWatch())


def _watcher() -> Watcher | None:
    watcher = current_watcher()
    if watcher is None or type(watcher.connections) is not DjangoConnections:
        return None
    return watcher if watcher.is_active else None


def _has_keys(watcher: Watcher, connection: Any) -> bool:
    assert isinstance(watcher.connections, DjangoConnections)
    return watcher.connections.has_keys(connection)


def _statement(
    connection: Any, text: Text, call: Call, can_join: bool = False
) -> AbstractContextManager[str | None]:
    watcher = _watcher()
    if watcher is None or private.django_native(connection) is None:
        note_work_after_mark()
        return contextlib.nullcontext()
    driver = _driver_of(connection, watcher.connections.store)
    return watcher.statement(driver, text, call, _has_keys(watcher, connection), can_join)


def _outside_caller(connection: Any) -> str | None:
    """The module that asks for the driver's connection, unless it belongs to Django."""
    return callers.calling_module(but=FRAMEWORK, or_method_of=connection)


def _native_for_caller(connection: Any, native: Any) -> Any:
    """Monitoring libraries look at the connection around each statement, which must not mark."""
    if _watcher() is None:
        marked = current_watcher()
        if marked is not None and marked.is_single_commit and _outside_caller(connection):
            marked.note_other_work()
        return native
    module = _outside_caller(connection)
    if module is None:
        return native

    def before_use() -> None:
        watcher = _watcher()
        if watcher is not None and module is not None:
            mark_for(watcher, module)
        else:
            note_work_after_mark()

    # Some functions of psycopg 2 are written in C and refuse a stand-in,
    # so a view does not get one.
    if hasattr(native, "pgconn") or callers.is_inside_method_of(CursorWrapper):
        return StandIn(native, before_use)
    before_use()
    return native
