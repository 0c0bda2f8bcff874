"""Lets SQLAlchemy use the request's connection, through objects that imitate a driver connection.

Each of these objects turns its transactions into savepoints. SQLAlchemy puts an ordinary Connection
on top of it, so sessions and inspectors behave as always.
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from pg_idempotency._sql.cursors import Hidden, is_server_side
from pg_idempotency._sql.sql_text import Text, Writes, either_writes
from pg_idempotency._sqlalchemy import private
from pg_idempotency._transaction.batch import Batch, lend_batching
from pg_idempotency._transaction.guard import Guard, unservable
from pg_idempotency._transaction.local_state import STRICT_LEVELS, is_stricter, isolation_level
from pg_idempotency._transaction.local_state import level_of_options
from pg_idempotency._transaction.savepoints import Work
from pg_idempotency._transaction.transaction import State, Transaction

if TYPE_CHECKING:
    from sqlalchemy.engine import Connection, Engine

    from pg_idempotency._transaction.scheduler import Scheduler

OTHER_MODE = (
    "The handler asked for a read-only transaction or a stricter isolation level than the request "
    "has. Set isolation_level in create_engine(), or use a second engine."
)
TOO_LATE = "The request has ended, and has rolled back this transaction."
DRIVER_TOO_EARLY = (
    "The handler took the connection of an asynchronous driver where the package cannot set a "
    "savepoint. Use (await connection.get_raw_connection()).driver_connection."
)
DRIVER_WITHOUT_TRANSACTION = (
    "The handler used the connection of the driver before SQLAlchemy had begun a transaction, and "
    "a statement failed or was not committed. Run a statement through SQLAlchemy first, and commit."
)

# Statements with the effect that a block of psycopg 3 has on the savepoints.
BLOCK_BEGINS = Text("SAVEPOINT block_of_the_driver")
BLOCK_SUCCEEDS = Text("RELEASE block_of_the_driver")
BLOCK_FAILS = Text("ROLLBACK TO block_of_the_driver; RELEASE block_of_the_driver")

_ending: contextvars.ContextVar[Lender | None]  # while we end the handler's sessions
_ending = contextvars.ContextVar("ending", default=None)


class Lender:
    """All connections that the handler of one transaction has got from its engine."""

    def __init__(self, transaction: Transaction, engine: Engine, scheduler: Scheduler) -> None:
        self.transaction = transaction
        self.engine = engine
        self.scheduler = scheduler
        self._lent: list[LentConnection] = []

    def is_lent(self) -> bool:
        """Whether the caller can use the connection. A task can outlive the handler."""
        if self.transaction.state is State.DRAINING:
            return _ending.get() is self or self.scheduler.has_open_work()
        return self.transaction.state is State.LENT

    def lend(self, guard: Guard, is_autocommit: bool) -> LentConnection:
        lent = _stand_in_for(guard.driver.dbapi)(self, guard, is_autocommit)
        self._lent.append(lent)
        return lent

    @contextlib.contextmanager
    def ending_sessions(self) -> Iterator[None]:
        """Lets the caller roll back sessions after the response."""
        token = _ending.set(self)
        try:
            yield
        finally:
            _ending.reset(token)

    def has_open_writes(self) -> bool:
        """Whether a lent connection has uncommitted writes. It does not ask the server."""
        return any(lent.has_open_writes() for lent in self._lent)

    def take_back(self) -> bool:
        """Rolls back all open transactions. Returns whether that has undone a write."""
        are_undone = [lent.take_back() for lent in reversed(self._lent)]
        return any(are_undone)

    def end(self) -> None:
        self._lent.clear()
        self.scheduler.end_request()


class LentConnection(private.SQLAlchemyAdapter):
    """Its transactions are savepoints. After the request it gets a connection of its own."""

    def __init__(self, lender: Lender, guard: Guard, is_autocommit: bool) -> None:
        self._lender = lender
        self._guard = guard
        self._scheduler = lender.scheduler
        self._work: Work | None = None
        self._own: Any = None  # from the pool of the engine
        self._has_lost_writes = False
        self._uses_driver = False
        self._work_of_driver: Work | None = None  # as long as it has no statement of SQLAlchemy
        self.autocommit = is_autocommit
        self.user: Connection | None = None  # on top of this one

    def __getattr__(self, name: str) -> Any:
        if name == "run_async" and hasattr(self._guard.driver.dbapi, name):
            self.prepare_driver()  # that method passes the driver to a function
        return getattr(self._own or self._guard.driver.dbapi, name)

    @property
    def driver_connection(self) -> Any:
        """For example for COPY. We do not see the statements of an asynchronous driver."""
        if self._guard.driver.native is self._guard.driver.dbapi:
            return self  # the driver is not asynchronous, so we can stand in for it
        if private.sqlalchemy_can_await():
            self.prepare_driver()
        elif self._own is None and not self._uses_driver:
            self._use_driver_in_open_work()
        return self.native

    def prepare_driver(self) -> None:
        """Waits for the connection, and sets a savepoint for statements that we will not see."""
        if self._own is None and not self._lender.is_lent():
            self._connect_alone()
        self._uses_driver = self._own is None
        self._expect_unseen_statements()

    @property
    def native(self) -> Any:
        """The driver's own connection, for a caller that sends no statement."""
        return self._guard.driver.native if self._own is None else self._own.driver_connection

    def cursor(self, *arguments: Any, **options: Any) -> Any:
        self._lender.transaction.refuse_if_abandoned()
        if self._own is None and not self._lender.is_lent():
            self._connect_alone()
        if self._own is not None:
            return self._own.cursor(*arguments, **options)
        with self._guard.noting_failures():
            cursor = self._guard.driver.dbapi.cursor(*arguments, **options)
        enclose = functools.partial(self._statement, has_cursor=is_server_side(cursor))
        return lend_batching(cursor, self._guard.driver, enclose)

    def execute(self, *arguments: Any, **options: Any) -> Any:
        """The shortcut of psycopg 3."""
        return self.cursor().execute(*arguments, **options)

    def commit(self) -> None:
        if self._has_lost_writes:
            raise unservable(TOO_LATE)
        if self._own is not None:
            self._own.commit()
        self._commit_driver_in_autocommit_mode()
        self._end_work(self._guard.commit)
        self._expect_unseen_statements()

    def rollback(self) -> None:
        self._has_lost_writes = False
        if self._own is not None:
            self._own.rollback()
        self._roll_back_work()
        self._expect_unseen_statements()

    def close(self) -> None:
        own, self._own = self._own, None
        if own is not None:
            own.close()
        self._uses_driver = False
        self._roll_back_work()

    def take_back(self) -> bool:
        """Rolls back at the end of the request. Returns whether that has undone a write."""
        self._commit_driver_in_autocommit_mode()
        work = self._work
        self._has_lost_writes = work is not None and self._guard.has_uncommitted_writes(work)
        self._end_work(self._guard.roll_back)
        return self._has_lost_writes

    def has_open_writes(self) -> bool:
        return self._work is not None and self._guard.has_seen_writes(self._work)

    def check_options(self, options: Mapping[str, Any]) -> None:
        if self._own is not None or not self._guard.driver.is_postgresql:
            return
        if options.get("postgresql_readonly"):
            self._guard.refuse(OTHER_MODE)
        self.require_level(level_of_options(options), OTHER_MODE)

    def require_level(self, level: str | None, reason: str) -> None:
        """A savepoint has the isolation level of its transaction. A stricter one does no harm."""
        if level is None or level not in STRICT_LEVELS:
            return
        with self._scheduler.mutex:
            actual = isolation_level(self._guard.driver)
        if is_stricter(level, actual):
            self._guard.refuse(reason)

    # The dialects set modes with these methods, which must not reach the real connection.

    def set_isolation_level(self, level: object) -> None:
        if level in (0, "autocommit"):  # of psycopg 2 and asyncpg
            self.autocommit = True
        elif level is not None:
            self.autocommit = False

    def set_autocommit(self, autocommit: bool) -> None:
        self.autocommit = autocommit

    def set_read_only(self, value: object) -> None:
        """check_options has seen it."""

    set_deferrable = set_read_only

    def _connect_alone(self) -> None:
        self._lender.transaction.refuse_if_abandoned()
        if self._has_lost_writes:
            raise unservable(TOO_LATE)
        self._scheduler.wait_for_request()
        self._own = self._lender.engine.raw_connection()

    def _begin_statement(self, writes: Writes) -> Work:
        work = self._work = self._work or self._guard.begin()
        work.uses_driver = self._uses_driver
        self._scheduler.wait_for_connection(work)
        if work is not self._work:
            raise unservable(TOO_LATE)
        work.writes = either_writes(work.writes, writes)
        return work

    def _expect_unseen_statements(self) -> None:
        if not self._uses_driver or not self._lender.is_lent():
            return
        if self._guard.driver.is_closed:
            return
        is_new = self._work is None
        work = self._begin_statement(Writes.MAYBE)
        if is_new:
            self._work_of_driver = work
        with self._scheduler.mutex:
            self._guard.expect_unseen_statements(work)

    def _use_driver_in_open_work(self) -> None:
        """Outside of a greenlet we can send nothing, so the savepoint must be there already."""
        work = self._work
        if work is None or not self._guard.is_ready_for(work):
            self._guard.refuse(DRIVER_TOO_EARLY)
        self._uses_driver = True
        self._guard.expect_unseen_statements_in_ready(work)

    def _commit_driver_in_autocommit_mode(self) -> None:
        """asyncpg is always in that mode until SQLAlchemy runs a statement."""
        work = self._work
        if work is None or work is not self._work_of_driver:
            return
        if not self.autocommit and not self._guard.driver.is_asyncpg:
            return
        with contextlib.suppress(Exception):  # the work has failed then
            self._end_work(self._guard.commit)
        if work.has_failed:  # its rollback has taken the statements before the failure along
            self._guard.refuse_success(DRIVER_WITHOUT_TRANSACTION)

    def _roll_back_work(self) -> None:
        self._commit_driver_in_autocommit_mode()
        work = self._work
        if work is not None and work is self._work_of_driver:
            # We cannot see whether a transaction() of psycopg would have committed the writes.
            with self._scheduler.mutex:
                if self._guard.has_uncommitted_writes(work):
                    self._guard.refuse_success(DRIVER_WITHOUT_TRANSACTION)
        self._end_work(self._guard.roll_back)

    @contextlib.contextmanager
    def _statement(
        self, text: Text, batch: Batch | None = None, has_cursor: bool = False
    ) -> Iterator[str | None]:
        if not self._lender.is_lent():
            raise unservable(TOO_LATE)
        self._commit_driver_in_autocommit_mode()
        self._work_of_driver = None
        # The rollback of another task would end a row lock or a server-side cursor.
        to_lose = Writes.MAYBE if text.locks_rows or has_cursor else Writes.NO
        work = self._begin_statement(either_writes(text.writes, to_lose))
        if not self.autocommit:
            with self._scheduler.mutex:
                with self._guard.statement(work, text, batch) as substitute:
                    yield substitute
                if private.sqlalchemy_is_outside_of_transaction(self.user):
                    self._guard.note_outside_of_transaction(text)
            return
        try:
            with self._scheduler.mutex, self._guard.single_statement(text, batch) as substitute:
                yield substitute
        finally:
            self._end_work(self._guard.roll_back)  # it has only kept others waiting
            self._expect_unseen_statements()

    def _end_work(self, end: Callable[[Work], None]) -> None:
        work, self._work = self._work, None
        if work is None:
            return
        try:
            with self._scheduler.mutex:
                end(work)
        finally:
            self._scheduler.note_end(work)


class PoolDialect:
    """Tells the pool of SQLAlchemy how to treat a LentConnection."""

    is_async = False
    has_terminate = False

    def get_driver_connection(self, connection: LentConnection) -> Any:
        return connection.driver_connection

    def do_close(self, connection: LentConnection) -> None:
        connection.close()

    do_terminate = do_close


# The helpers of psycopg 2 and 3 accept the following classes in place of their own. With the real
# connection, a handler could commit the request, and we would not see its statements.


def _stand_in_for(dbapi: Any) -> type[LentConnection]:
    psycopg2, psycopg3 = sys.modules.get("psycopg2.extensions"), sys.modules.get("psycopg")
    if psycopg2 is not None and isinstance(dbapi, psycopg2.connection):
        return _for_psycopg2(psycopg2.cursor)
    if psycopg3 is not None and isinstance(dbapi, psycopg3.Connection):
        return Psycopg3Connection
    return LentConnection


class Psycopg3Connection(LentConnection):
    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """TypeInfo.fetch() asks isinstance()."""
        return type(self.native)

    @contextlib.contextmanager
    def transaction(
        self, savepoint_name: str | None = None, force_rollback: bool = False
    ) -> Iterator[Any]:
        """The outermost block commits. The driver makes a savepoint of it, as of the others."""
        if self._own is None and not self._lender.is_lent():
            self._connect_alone()
        block = self.native.transaction(savepoint_name, force_rollback)
        if self._own is not None:
            with block as entered:
                yield entered
            return
        is_outermost = self._work is None
        autocommit, self.autocommit = self.autocommit, False
        try:
            with self._as_savepoint(block, force_rollback) as entered:
                yield entered
        finally:
            self.autocommit = autocommit
            if is_outermost:
                self.commit()  # if the block has failed, nothing is left of it

    @contextlib.contextmanager
    def _as_savepoint(self, block: Any, force_rollback: bool) -> Iterator[Any]:
        with self._statement(BLOCK_BEGINS):
            entered = block.__enter__()
        try:
            yield entered
        except BaseException:
            with self._statement(BLOCK_FAILS):
                is_handled = block.__exit__(*sys.exc_info())
            if not is_handled:
                raise
        else:
            end = BLOCK_FAILS if force_rollback else BLOCK_SUCCEEDS
            with self._statement(end):
                block.__exit__(None, None, None)


@functools.cache
def _for_psycopg2(cursor: Any) -> type[LentConnection]:
    """Its functions in C take a connection or a cursor. Only a cursor can be made without I/O."""
    hidden = {name for name in vars(cursor) if not name.startswith("__")}
    hidden -= {"connection", *dir(LentConnection)}

    class Psycopg2Connection(LentConnection, cursor):  # type: ignore[misc]
        def __init__(self, *arguments: Any) -> None:
            LentConnection.__init__(self, *arguments)
            cursor.__init__(self, self.native)
            # So register_type() changes the types of the real connection.
            cursor.string_types.__set__(self, self.native.string_types)

        def __enter__(self) -> LentConnection:
            return self

        def __exit__(self, kind: object, *_: object) -> None:
            if kind is None:
                self.commit()
            else:
                self.rollback()

    for name in hidden:
        setattr(Psycopg2Connection, name, Hidden(name))
    return Psycopg2Connection
