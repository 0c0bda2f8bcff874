"""Watches an SQLAlchemy engine for the writes of a handler with own commits.

We watch the engine's dialect, because each statement and each commit passes through it.
"""

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from sqlalchemy import event, text
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only

from pg_idempotency._base import callers
from pg_idempotency._base.failure import sqlstate_of
from pg_idempotency._own_commits.outer_commit import FollowedConnections, OuterCommit
from pg_idempotency._own_commits.raw_access import mark_for
from pg_idempotency._own_commits.statements import Call
from pg_idempotency._own_commits.watcher import Watcher, active_watcher, current_watcher, watched_by
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.read_only import DISCARDS_PER_SECOND, READ_ONLY
from pg_idempotency._sql.sql_text import Writes, text_of
from pg_idempotency._sqlalchemy import outer_commit, private
from pg_idempotency._store.store import Query, Store

CALLS = {
    "do_execute": Call.SINGLE,
    "do_execute_no_params": Call.SINGLE,
    "do_executemany": Call.BULK,
}
# It takes the connection of the driver, and writes on it only where we see that.
FRAMEWORK = ("sqlalchemy",)
DRIVER = "pg_idempotency.driver"  # in the info of a connection
UNSEEN_DRIVER = (
    "took the connection of an asynchronous driver where the package cannot mark the key, so a "
    "retry can repeat its writes. Use await connection.get_raw_connection()."
)


_lock = threading.Lock()


class EngineConnections(FollowedConnections):
    """Our statements have a pool of their own, with the settings of the engine's.

    A request often holds a connection, as for its authentication. If each one waited for a second
    one from the same pool, none could go on.
    """

    def __init__(self, engine: Engine, store: Store, is_async: bool) -> None:
        super().__init__(store)
        self.is_async = is_async
        self._engine = engine
        self._own_engine: Engine | None = None
        self._pid = 0  # of the process that has made it
        self._dialects = {engine.dialect}  # of all engines whose writes mark
        self._unwatched = [engine]

    @classmethod
    def of(cls, engine: Engine, store: Store, is_async: bool) -> EngineConnections:
        """Applications can share an engine."""
        new = cls(engine, store, is_async)
        connections: EngineConnections = vars(engine).setdefault(__name__, new)
        return connections

    def add_engines(self, engines: Iterable[Engine]) -> None:
        """A write on one of these engines marks too."""
        with _lock:
            for engine in engines:
                if not self.is_for(engine):
                    self._dialects.add(engine.dialect)
                    self._unwatched.append(engine)

    def watch(self) -> None:
        with _lock:
            while self._unwatched:
                _watch_all_engines(self.is_async)
                self._watch_dialect(self._unwatched.pop())

    def run_alone[T](self, function: Callable[[Query], T]) -> T:
        for _ in range(DISCARDS_PER_SECOND):
            with self._engine_for_us().connect() as connection:
                try:
                    return self._run_on(connection, function)
                except Exception as error:
                    if sqlstate_of(error) != READ_ONLY or not self.store.discards.try_one():
                        raise
                    connection.invalidate()
        with self._engine_for_us().connect() as connection:
            return self._run_on(connection, function)

    def _run_on[T](self, connection: Connection, function: Callable[[Query], T]) -> T:
        """Uses the driver, because a Connection would more than double the work of a statement."""
        dialect = connection.dialect
        driver = _driver_of(connection.connection, dialect, self.store)
        self.has_explicit_timeout = driver.has_explicit_timeout  # it can be the driver's own

        def query(sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
            if driver.is_blocking_psycopg:
                with private.sqlalchemy_handling_errors(connection, sql):
                    return driver.rows_alone(sql, values, self.store.wait_timeout)
            with driver.commit_deadline(self.store.wait_timeout):
                with private.sqlalchemy_handling_errors(connection, sql):
                    _set_isolation_level(connection, driver)
                    return _committed_rows(driver, _compiled(sql, dialect), values)

        return function(query)

    def follow_open_work(self, outer: OuterCommit, has_written: Callable[[Driver], bool]) -> None:
        outer_commit.Follower(outer, self.is_for, self._driver_behind).follow(has_written)

    def _driver_behind(self, connection: Connection) -> Driver:
        return _driver_of(connection.connection, connection.dialect, self.store)

    def pause(self, seconds: float) -> None:
        if self.is_async:
            await_only(asyncio.sleep(seconds))
        else:
            super().pause(seconds)

    def is_for(self, engine: Engine) -> bool:
        """The results of engine.execution_options() have the same dialect."""
        return engine.dialect in self._dialects

    def _engine_for_us(self) -> Engine:
        with _lock:
            if self._own_engine is None:
                pool = private.sqlalchemy_pool_like(self._engine.pool, self.is_async)
                self._own_engine = Engine(pool, self._engine.dialect, self._engine.url)
                self._pid = os.getpid()
                if not event.contains(self._engine, "engine_disposed", self._dispose):
                    event.listen(self._engine, "engine_disposed", self._dispose)
            return self._own_engine

    def _dispose(self, _: Engine) -> None:
        own, self._own_engine = self._own_engine, None
        if own is not None:
            own.dispose(close=os.getpid() == self._pid)  # after a fork, they are the parent's

    def _watch_dialect(self, engine: Engine) -> None:
        has_keys = _address_of(engine) == _address_of(self._engine)
        DialectWatch(self, engine.dialect, has_keys).install()


def _set_isolation_level(connection: Connection, driver: Driver) -> None:
    """Nothing may stay on the driver's connection, which a creator can lend to the application."""
    if driver.is_asyncpg:
        # asyncpg prepares a statement in a round trip of its own. Only a transaction keeps a pooler
        # such as PgBouncer from choosing another server for the next one. Only our adapter of the
        # connection has this level.
        connection.dialect.set_isolation_level(driver.dbapi, "READ COMMITTED")
    elif not driver.is_autocommit:
        connection.execution_options(isolation_level="AUTOCOMMIT")  # the pool resets it


@functools.lru_cache(maxsize=100)
def _compiled(sql: str, dialect: Any) -> Any:
    return text(sql).compile(dialect=dialect)


def _committed_rows(
    driver: Driver, compiled: Any, values: Mapping[str, object]
) -> Sequence[Sequence[Any]]:
    """The pool rolls back after an error."""
    is_positional = compiled.positional
    parameters = tuple(values[name] for name in compiled.positiontup) if is_positional else values
    with contextlib.closing(driver.dbapi.cursor()) as cursor:
        cursor.execute(compiled.string, parameters)
        rows = list(cursor.fetchall())
    driver.dbapi.commit()
    return rows


def _driver_of(pooled: Any, dialect: Any, store: Store) -> Driver:
    info, dbapi, timeout = pooled.info, pooled.dbapi_connection, store.database_timeout
    driver: Driver | None = info.get(DRIVER)
    if driver is None or driver.dbapi is not dbapi or driver.timeout_option != timeout:
        driver = Driver(dbapi, pooled.driver_connection, dialect.name == "postgresql", timeout)
        info[DRIVER] = driver
    return driver


def _address_of(engine: Engine) -> tuple[object, ...]:
    url = engine.url
    return engine.dialect.name, url.host, url.port, url.database, url.query


class DialectWatch:
    """The events of SQLAlchemy cannot enclose a statement or replace a commit."""

    def __init__(self, connections: EngineConnections, dialect: Any, has_keys: bool) -> None:
        """has_keys says that the engine of the dialect leads to the database of the keys."""
        self._connections = connections
        self._dialect = dialect
        self._has_keys = has_keys

    def install(self) -> None:
        dialect = self._dialect
        for name, call in CALLS.items():
            setattr(dialect, name, functools.partial(self._execute, getattr(dialect, name), call))
        dialect.do_commit = functools.partial(self._commit, dialect.do_commit)
        dialect.do_rollback = functools.partial(self._roll_back, dialect.do_rollback)

    def _watcher(self) -> Watcher | None:
        """After the mark, it only learns of further work, and which transactions are open."""
        watcher = current_watcher()
        return watcher if watcher is not None and watcher.connections is self._connections else None

    def _execute(
        self,
        execute: Callable[..., Any],
        call: Call,
        cursor: Any,
        sql: str,
        *rest: Any,
        **more: Any,
    ) -> Any:
        context = more.get("context") or rest[-1]
        pooled = private.sqlalchemy_pooled_of(context)
        with outer_commit.around_statement(pooled, sql):
            watcher = self._watcher()
            if watcher is None:
                return execute(cursor, sql, *rest, **more)
            driver, text = self._driver_of(pooled), text_of(sql)
            if text.writes is not Writes.NO:
                outer_commit.note_possible_write(watcher, context.root_connection)
            if not watcher.is_active:
                watcher.note_statement(driver, text)
                return execute(cursor, sql, *rest, **more)
            if private.sqlalchemy_is_server_side(context):
                call = Call.BULK  # its rows come after this call
            try:
                with watcher.statement(driver, text, call, self._has_keys):
                    return execute(cursor, sql, *rest, **more)
            except Exception as error:
                private.sqlalchemy_raise_as_adapter(driver.dbapi, error)

    def _commit(self, commit: Callable[[Any], None], pooled: Any) -> None:
        left_open = outer_commit.take_transaction(pooled)
        with left_open.committing() if left_open else contextlib.nullcontext():
            self._commit_with_mark(commit, pooled)

    def _commit_with_mark(self, commit: Callable[[Any], None], pooled: Any) -> None:
        watcher = self._watcher()
        if watcher is None:
            commit(pooled)
        elif not watcher.is_active:
            driver = self._driver_of(pooled)
            if driver.may_have_work_to_commit:
                watcher.note_other_work()
            watcher.note_end(driver)
            commit(pooled)
        else:
            driver = self._driver_of(pooled)
            try:
                watcher.commit(driver, lambda: commit(pooled), self._has_keys)
            except Exception as error:
                private.sqlalchemy_raise_as_adapter(driver.dbapi, error)

    def _roll_back(self, roll_back: Callable[[Any], None], pooled: Any) -> None:
        if left_open := outer_commit.take_transaction(pooled):
            left_open.note_rollback()
        watcher = self._watcher()
        if watcher is not None:
            watcher.note_end(self._driver_of(pooled))
        roll_back(pooled)

    def _driver_of(self, pooled: Any) -> Driver:
        return _driver_of(pooled, self._dialect, self._connections.store)


class EngineWatch:
    """The members of private.SQLAlchemyWatch."""

    def connect[T](self, engine: Engine, connect: Callable[[], T]) -> T:
        """The listeners for a new connection are no part of the handler."""
        self.before_raw_access(engine)
        watcher = _watcher_for(engine)
        if watcher is None:
            return connect()
        try:
            with watched_by(None):
                return connect()
        except Exception as error:  # such as a timeout of the pool
            watcher.note_failure(ConnectionError(error))
            raise

    def before_raw_access(self, engine: Engine) -> None:
        """We would not see what the application does with the connection of the driver."""
        watcher = _watcher_for(engine)
        if watcher is None:
            marked = current_watcher()
            if marked and marked.is_single_commit and callers.calling_module(but=FRAMEWORK):
                marked.note_other_work()
            return
        if (module := callers.calling_module(but=FRAMEWORK)) is None:
            return
        if engine.dialect.is_async and not private.sqlalchemy_can_await():
            watcher.note_other_work()
            watcher.log.warn(UNSEEN_DRIVER)
        else:
            mark_for(watcher, module)


def _watcher_for(engine: Engine) -> Watcher | None:
    watcher = active_watcher()
    if watcher is None or not isinstance(watcher.connections, EngineConnections):
        return None
    return watcher if watcher.connections.is_for(engine) else None


def _mark_first(*_: object) -> None:
    watcher = current_watcher()
    if watcher is None or not isinstance(watcher.connections, EngineConnections):
        return
    watcher.note_other_work()  # also where we cannot mark
    if (
        not watcher.connections.is_async or private.sqlalchemy_can_await()
    ):  # or another engine calls
        watcher.mark_first()


def _before_hooks_of_session(session: Session) -> None:
    outer_commit.note_commit(session, is_committing=False)
    if len(session.dispatch.after_commit) > 1:  # this function is one of them
        _mark_first()


def _watch_all_engines(is_async: bool) -> None:
    _watch_classes()
    if is_async:
        _watch_asynchronous_classes()


@functools.cache  # once for all engines
def _watch_classes() -> None:
    private.sqlalchemy_watch(EngineWatch())
    outer_commit.listen()
    event.listen(Engine, "prepare_twophase", _mark_first)
    event.listen(Engine, "commit_twophase", _mark_first)
    event.listen(Session, "after_commit", _before_hooks_of_session, insert=True)


@functools.cache
def _watch_asynchronous_classes() -> None:
    private.sqlalchemy_before_raw_connection(_mark_first)
    private.sqlalchemy_before_raw_connection(_mark_first, of_engine=True)
