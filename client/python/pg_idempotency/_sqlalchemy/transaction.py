"""The transaction of a request on an engine of SQLAlchemy 1.4 or 2, for fastapi.py and flask.py.

While a handler runs, engine.connect() gives it the connection of its request. So each session and
each engine.begin() of the handler takes part in the request's transaction.
"""

import asyncio
import contextlib
import contextvars
import functools
import secrets
import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from sqlalchemy import event, text
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.orm import Session
from sqlalchemy.pool import NullPool

from pg_idempotency._base.failure import Doomed
from pg_idempotency._base.log import RequestLog
from pg_idempotency._sql.deadlines import checked_timeout
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sqlalchemy import fixtures, private, sessions
from pg_idempotency._sqlalchemy.lent import Lender, LentConnection, PoolDialect
from pg_idempotency._store.store import Store
from pg_idempotency._transaction.event_loops import running_task
from pg_idempotency._transaction.guard import unservable
from pg_idempotency._transaction.scheduler import Scheduler, TaskScheduler
from pg_idempotency._transaction.transaction import Database, State, Transaction

# The start of our savepoint names. It is the same for all requests of a process, because asyncpg
# prepares each distinct statement, and new names would fill its cache.
PREFIX = f"idempotency_{secrets.token_hex(4)}"

HOW_TO_INSTALL = (
    "Call pg_idempotency.install(op.get_bind()) in a new Alembic revision, or pass a Connection "
    "of SQLAlchemy to that function."
)
OPEN_TASK = (
    "The handler has responded, but a task that it started did not end its transaction. "
    "Start the task with request.idempotency.on_commit()."
)
OPEN_STEP = (
    "A step wrote to the database and did not commit. Commit its session inside of the step."
)
OPEN_CONNECTION = (
    "The handler wrote on a connection that it has neither committed nor closed. Call commit() in "
    "the handler, or use engine.begin(). To discard the writes, call rollback() or close()."
)
OPEN_SESSION = (
    "The handler left writes in a session without a commit. Commit in the handler, not after it, "
    "and put the decorator idempotent above code that commits. To discard the writes, call "
    "rollback()."
)
STRICTER_SESSION = (
    "The handler uses a session that began with a stricter isolation level than the request has."
)

_current: contextvars.ContextVar[EngineTransaction | None]
_current = contextvars.ContextVar("transaction", default=None)
_databases: weakref.WeakKeyDictionary[Engine, weakref.ref[EngineDatabase]]
_databases = weakref.WeakKeyDictionary()


def share(
    engine: object, is_async: bool = False, database_timeout: float | None = None
) -> EngineDatabase:
    """Makes engine.connect() give a handler the connection of its request."""
    if not isinstance(engine, Engine):
        kind = type(engine)
        raise TypeError(
            f"idempotency() cannot use a {kind.__module__}.{kind.__name__}. "
            "Pass an SQLAlchemy Engine. FastAPI also takes an AsyncEngine."
        )
    # Several Flask or FastAPI applications can use one engine, and then share its EngineDatabase.
    database = _databases[engine]() if engine in _databases else None
    if database is None:
        database = EngineDatabase(engine, is_async)
        _databases[engine] = weakref.ref(database)
    if database_timeout is not None:
        database.store.database_timeout = checked_timeout(database_timeout)
    return database


class EngineDatabase(Database):
    def __init__(self, engine: Engine, is_async: bool) -> None:
        super().__init__(Store(HOW_TO_INSTALL))
        self.engine = engine
        self.is_async = is_async
        self.connect_alone: Callable[..., Connection] = engine.connect
        setattr(engine, "connect", self._connect)
        event.listen(engine, "set_connection_execution_options", _check_options)
        event.listen(engine, "begin", fixtures.note_begin)
        event.listen(engine, "before_cursor_execute", sessions.note_user)
        event.listen(engine, "after_cursor_execute", sessions.note_statement)
        if is_async:
            _watch_raw_connections()

    @property
    def vendor(self) -> str:
        return str(self.engine.dialect.name)

    def transaction(self, log: RequestLog) -> Transaction:
        return EngineTransaction(self, log)

    def release_connection(self) -> None:
        sessions.end_open_sessions(commit=True)

    def discard_open_work(self) -> None:
        sessions.end_open_sessions(commit=False)

    def _connect(self, **options: Any) -> Connection:
        transaction = _current.get()
        if transaction is None or transaction.engine is not self.engine:
            return self.connect_alone(**options)
        transaction.refuse_if_abandoned()
        if transaction.lender.is_lent():
            return transaction.lend_connection()
        transaction.scheduler.wait_for_request()
        return self.connect_alone(**options)


class SessionUse(NamedTuple):
    """The latest transaction that a handler has begun on a session."""

    transaction: weakref.ref[Any]
    task: asyncio.Task[Any] | None


class EngineTransaction(Transaction):
    def __init__(self, database: EngineDatabase, log: RequestLog) -> None:
        super().__init__(database.store, log, PREFIX)
        self.engine = database.engine
        self.scheduler = TaskScheduler() if database.is_async else Scheduler()
        self.lender = Lender(self, self.engine, self.scheduler)
        # The handler's sessions, in the order in which they last took a connection.
        self.sessions: dict[Session, SessionUse] = {}
        # Those in which it has only called add() or delete(), which takes no connection.
        self.unconnected_sessions: dict[Session, SessionUse] = {}
        # Whether the engine is in autocommit mode, which the handler's connections then imitate.
        self._is_autocommit = False
        self._database = database
        self._connection: Any = None
        self._root: Any = None  # SQLAlchemy's transaction on self._connection
        # The real connection's attribute `info`, a dict in which the application's event listeners
        # keep values. Each connection of the handler gets a copy.
        self._info: dict[Any, Any] = {}
        self._handler_task: asyncio.Task[Any] | None = None
        # Keeps the handler's connections alive until the request ends. Otherwise the garbage
        # collector could close one of them while another statement uses the real connection.
        self._pooled: list[object] = []

    def lend_connection(self) -> Connection:
        self.is_used = True
        assert self.guard is not None
        lent = self.lender.lend(self.guard, self._is_autocommit)
        dialect: Any = PoolDialect()
        pooled = NullPool(lambda: lent, reset_on_return=None, dialect=dialect).connect()
        pooled.info.update(self._info)
        self._pooled.append(pooled)
        connection: Connection = private.sqlalchemy_connection(self.engine, pooled)
        lent.user = connection
        return connection

    def _connect(self) -> Driver:
        self._database.release_connection()
        # A step inside of a step opens a second connection on purpose. Hide the outer step's
        # transaction meanwhile, so that _warn_of_other_connection() stays silent.
        token = _current.set(None)
        try:
            self._connection = self._database.connect_alone()
            self._root = self._connection.begin()
        finally:
            _current.reset(token)
        pooled = self._connection.connection
        self._info = pooled.info
        is_postgresql = self._database.vendor == "postgresql"
        if is_postgresql and getattr(pooled.dbapi_connection, "autocommit", False):
            self._is_autocommit = True
            self._set_isolation_level(self._connection.default_isolation_level)
        return Driver(
            pooled.dbapi_connection, pooled.driver_connection, is_postgresql, self._timeout
        )

    def _set_isolation_level(self, level: Any) -> None:
        """Sets the isolation level directly through the dialect.

        execution_options(isolation_level=...) would make SQLAlchemy 1.4 forget that the engine is
        in AUTOCOMMIT.
        """
        self.engine.dialect.set_isolation_level(self._connection.connection.dbapi_connection, level)

    def _query(self, sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
        return list(self._connection.execute(_clause_of(sql), dict(values)))

    @contextlib.contextmanager
    def _lending(self) -> Iterator[None]:
        self._handler_task = running_task()
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    def _take_back(self, is_error: bool) -> None:
        is_drained = self.scheduler.drain(self._handler_task, is_error)
        has_open_writes = self._end_sessions()
        with self.scheduler.mutex:
            self.state = State.CLOSING
            has_undone_writes = self.lender.take_back()
        if is_error:
            return
        if not is_drained:
            raise unservable(OPEN_TASK)
        if has_open_writes and self.is_step:
            raise Doomed(OPEN_STEP)
        if has_undone_writes:
            # The handler left uncommitted writes on a connection, and take_back() has rolled them
            # back. It may expect that we commit them, so a success could be false.
            raise unservable(OPEN_CONNECTION)
        if has_open_writes:  # later code may mean to commit them, and would commit nothing
            raise unservable(OPEN_SESSION)

    def _end_sessions(self) -> bool:
        """Rolls back the sessions that the handler left open. Returns whether writes are lost."""
        uses = {one: use for one, use in self.unconnected_sessions.items() if self._will_write(one)}
        uses |= self.sessions
        left_open = [session for session, use in uses.items() if self._is_left_open(session, use)]
        has_writes = any(map(sessions.has_changes, left_open)) or self.lender.has_open_writes()
        with self.lender.ending_sessions():
            for session in reversed(left_open):
                # We ignore errors here, because the caller checks for a lost connection later.
                with contextlib.suppress(Exception):
                    while session.in_transaction():  # SQLAlchemy 1.4 ends one level at a time
                        session.rollback()
        return has_writes

    def _will_write(self, session: Session) -> bool:
        engines = sessions.engines_of_changes(session).values()
        return any(engine.pool is self.engine.pool for engine in engines)

    def _is_left_open(self, session: Session, use: SessionUse) -> bool:
        """Whether a session, such as a scoped session, still has the handler's transaction open.

        A session of another task that is still running does not count, because that task will end
        it.
        """
        transaction, task = use
        is_in_use = task is not None and task is not self._handler_task and not task.done()
        return sessions.is_still_in(session, transaction) and not is_in_use

    def _commit(self) -> None:
        self._root.commit()

    def _disconnect(self) -> None:
        try:
            if self._connection is not None:
                with self.scheduler.mutex:
                    self._give_back()
        finally:
            self._pooled.clear()
            self.sessions.clear()
            self.unconnected_sessions.clear()
            self.lender.end()

    def _give_back(self) -> None:
        try:
            if self._is_discarded or (self.guard is not None and self.guard.driver.is_closed):
                self._connection.invalidate()
            else:
                self._release_locks()
                self._roll_back()
                self._restore_autocommit()
            self._connection.close()
        except Exception:
            # invalidate() closes the real connection, so PostgreSQL rolls back and releases the
            # advisory locks.
            self._connection.invalidate()
            self._connection.close()

    def _roll_back(self) -> None:
        """close() would do that too, but a deadline must end before the pool has the connection."""
        if self.guard is not None and self._root.is_active:
            with self.guard.driver.deadline():
                self._root.rollback()

    def _restore_autocommit(self) -> None:
        if self._is_autocommit:
            self._connection.connection.dbapi_connection.rollback()
            self._set_isolation_level("AUTOCOMMIT")


# We reuse the text() clauses of our statements, because SQLAlchemy searches each new clause for
# parameters and computes a key for its statement cache.
_clause_of = functools.lru_cache(maxsize=100)(text)


@functools.cache  # runs only once, because it affects all engines
def _watch_raw_connections() -> None:
    """Makes AsyncConnection.get_raw_connection() prepare for the use of driver_connection.

    Before the handler uses the driver, we have to wait for the request's connection and set a
    savepoint. Reading driver_connection is too late for that, because it happens outside of
    SQLAlchemy's greenlet, where we cannot await anything.
    """

    def prepare(pooled: Any) -> None:
        if isinstance(pooled.dbapi_connection, LentConnection):
            pooled.dbapi_connection.prepare_driver()

    private.sqlalchemy_before_raw_connection(prepare)


def _lent_behind(connection: Connection) -> LentConnection | None:
    dbapi = connection.connection.dbapi_connection
    return dbapi if isinstance(dbapi, LentConnection) else None


def _check_options(connection: Connection, options: Mapping[str, Any]) -> None:
    if "isolation_level" in options or "postgresql_readonly" in options:
        lent = _lent_behind(connection)
        if lent is not None:
            lent.check_options(options)


def _warn_of_other_connection(connection: Connection) -> None:
    transaction = _current.get()
    if transaction and transaction.state is State.LENT and _lent_behind(connection) is None:
        transaction.log.warn(
            "began a transaction on another connection. "
            f"It is outside the transaction of the request: {connection.engine}. If it needs the "
            "rows or the locks of the request, give the route the rule atomic: False."
        )


def _warn_of_other_engine(connection: Connection) -> None:
    """Warns if the handler commits on another engine.

    This listener for "commit" catches what the listener for "begin" misses: a transaction that
    began before the handler, as when the authentication loads the user from a second database.
    """
    transaction = _current.get()
    if transaction and connection.engine.pool is not transaction.engine.pool:
        _warn_of_other_connection(connection)


def _note_session(session: Session, begun: Any, connection: Connection) -> None:
    if connection.engine not in _databases:
        return
    transaction = _current.get()
    if transaction is None or not transaction.lender.is_lent():
        if not begun.nested:
            fixtures.note_session(session, connection)
            sessions.note_open_session(session, begun, connection)
            sessions.restore_level(session, connection)
            sessions.restore_settings(session, connection)
        return
    # Before the handler runs, we commit the session's open transaction, which ends settings such as
    # SET LOCAL. So we repeat those settings in the session's first transaction in the handler. A
    # later transaction follows the handler's own commit, which would have ended them anyway.
    is_first = session not in transaction.sessions
    transaction.sessions.pop(session, None)
    transaction.sessions[session] = SessionUse(
        weakref.ref(session.get_transaction()), running_task()
    )
    if is_first:
        _require_level_of(session, connection)
        sessions.restore_settings(session, connection)


def _require_level_of(session: Session, connection: Connection) -> None:
    level = sessions.interrupted_level(session, connection)
    if level is not None and (lent := _lent_behind(connection)) is not None:
        lent.require_level(level, STRICTER_SESSION)


def _note_next_transaction(session: Session, begun: Any) -> None:
    if begun.parent is not None:
        return
    transaction = _current.get()
    if transaction is None or not transaction.lender.is_lent():
        sessions.note_next_transaction(session, begun)
    elif session in transaction.sessions:
        transaction.sessions[session] = SessionUse(weakref.ref(begun), running_task())


def _note_addition(session: Session, _: object) -> None:
    transaction, begun = _current.get(), session.get_transaction()
    if transaction is not None and begun is not None and transaction.lender.is_lent():
        transaction.unconnected_sessions[session] = SessionUse(weakref.ref(begun), running_task())


event.listen(Engine, "begin", _warn_of_other_connection)
event.listen(Engine, "commit", _warn_of_other_engine)
event.listen(Session, "after_begin", _note_session)
event.listen(Session, "after_transaction_create", _note_next_transaction)
event.listen(Session, "after_attach", _note_addition)
