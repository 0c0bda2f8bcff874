"""The connection of a request as SQLAlchemy sees it: one more connection of the driver.

SQLAlchemy puts an ordinary Connection on top, so sessions and inspectors behave as always.
"""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any, Callable, Iterator, Mapping

from pg_idempotency import private
from pg_idempotency.cursor import is_server_side, lend
from pg_idempotency.failure import Doomed
from pg_idempotency.savepoints import Work
from pg_idempotency.sharing import SharedConnection
from pg_idempotency.statements import Text, either_writes

if TYPE_CHECKING:
    from pg_idempotency.sqlalchemy import EngineTransaction

ISOLATION_LEVELS = ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
OTHER_MODE = (
    "The handler asked for a read-only transaction or a stricter isolation level than the request "
    "has. Set isolation_level in create_engine(), or use a second engine."
)
TOO_LATE = "The request has ended, and has rolled back this transaction."


class LentConnection(private.SQLAlchemyAdapter):
    """Its transactions are savepoints. After the request it gets a connection of its own."""

    def __init__(self, transaction: EngineTransaction, shared: SharedConnection) -> None:
        self._transaction = transaction
        self._shared = shared
        self._turns = transaction.turns
        self._work: Work | None = None
        self._own: Any = None  # from the pool of the engine
        self._has_lost_writes = False
        self._uses_driver = False
        self.autocommit = False
        self.user: Any = None  # the Connection of SQLAlchemy on top of this one

    def __getattr__(self, name: str) -> Any:
        return getattr(self._own or self._shared.driver.dbapi, name)

    @property
    def driver_connection(self) -> Any:
        """That of an asynchronous driver, for example for COPY. We do not see its statements."""
        if self._own is not None:
            return self._own.driver_connection
        driver = self._shared.driver
        if self._transaction.is_lent() and not driver.is_closed:
            self._uses_driver = True
            self._expect_unseen_statements()
        return driver.native

    @property
    def native(self) -> Any:
        """The same for a caller that sends no statement."""
        return self._shared.driver.native if self._own is None else self._own.driver_connection

    def cursor(self, *arguments: Any, **options: Any) -> Any:
        self._transaction.refuse_if_abandoned()
        if self._own is None and not self._transaction.is_lent():
            self._connect_alone()
        if self._own is not None:
            return self._own.cursor(*arguments, **options)
        with self._shared.noting_failures():
            cursor = self._shared.driver.dbapi.cursor(*arguments, **options)
        return lend(cursor, functools.partial(self._statement, has_cursor=is_server_side(cursor)))

    def execute(self, *arguments: Any, **options: Any) -> Any:
        """The shortcut of psycopg 3."""
        return self.cursor().execute(*arguments, **options)

    def commit(self) -> None:
        if self._has_lost_writes:
            raise Doomed(TOO_LATE)
        if self._own is not None:
            self._own.commit()
        self._end_work(self._shared.commit)
        if self._uses_driver and self._transaction.is_lent():
            self._expect_unseen_statements()

    def rollback(self) -> None:
        self._has_lost_writes = False
        if self._own is not None:
            self._own.rollback()
        self._end_work(self._shared.roll_back)
        if self._uses_driver and self._transaction.is_lent():
            self._expect_unseen_statements()

    def close(self) -> None:
        own, self._own = self._own, None
        if own is not None:
            own.close()
        self._uses_driver = False
        self._end_work(self._shared.roll_back)

    def take_back(self) -> bool:
        """Rolls back at the end of the request. Returns whether that has undone a write."""
        work = self._work
        self._has_lost_writes = work is not None and self._shared.has_uncommitted_writes(work)
        self._end_work(self._shared.roll_back)
        return self._has_lost_writes

    def has_open_writes(self) -> bool:
        """As far as its statements tell."""
        work = self._work
        if work is None or work.has_failed or work.uses_driver:
            return False
        return bool(self._shared.savepoints.writes_of(work))

    def check_options(self, options: Mapping[str, Any]) -> None:
        """A savepoint has the isolation level of its transaction. A stricter one does no harm."""
        if self._own is not None or not self._shared.driver.is_postgresql:
            return
        level = str(options.get("isolation_level")).upper().replace("_", " ")
        if options.get("postgresql_readonly"):
            self._shared.refuse(OTHER_MODE)
        if level in ISOLATION_LEVELS[2:]:
            with self._turns.mutex:
                ((actual,),) = self._shared.driver.rows("SHOW transaction_isolation")
            if ISOLATION_LEVELS.index(level) > ISOLATION_LEVELS.index(actual.upper()):
                self._shared.refuse(OTHER_MODE)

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
        if self._has_lost_writes:
            raise Doomed(TOO_LATE)
        self._turns.wait_for_request()
        self._own = self._transaction.engine.raw_connection()

    def _begin_statement(self, writes: bool | None) -> Work:
        work = self._work = self._work or self._shared.begin()
        self._turns.wait_for_turn(work)
        if work is not self._work:
            raise Doomed(TOO_LATE)
        work.writes = either_writes(work.writes, writes)
        return work

    def _expect_unseen_statements(self) -> None:
        work = self._begin_statement(None)
        work.uses_driver = True
        with self._turns.mutex:
            self._shared.expect_unseen_statements(work)

    @contextlib.contextmanager
    def _statement(self, text: Text, has_cursor: bool) -> Iterator[None]:
        if not self._transaction.is_lent():
            raise Doomed(TOO_LATE)
        # The rollback of another task would end a row lock or a server-side cursor.
        needs_turn = None if text.locks_rows or has_cursor else False
        work = self._begin_statement(either_writes(text.writes, needs_turn))
        if not self.autocommit:
            with self._turns.mutex:
                with self._shared.statement(work, text):
                    yield
                if private.sqlalchemy_is_outside_of_transaction(self.user):
                    self._shared.note_outside_of_transaction(text)
            return
        try:
            with self._turns.mutex, self._shared.single_statement(text):
                yield
        finally:
            self._end_work(self._shared.roll_back)  # it has only held the turn

    def _end_work(self, end: Callable[[Work], None]) -> None:
        work, self._work = self._work, None
        if work is None:
            return
        try:
            with self._turns.mutex:
                end(work)
        finally:
            self._turns.note_end(work)


class PoolDialect:
    """Tells the pool of SQLAlchemy how to treat a LentConnection."""

    is_async = False
    has_terminate = False

    def __init__(self, is_adapted: bool) -> None:
        self._is_adapted = is_adapted

    def get_driver_connection(self, connection: LentConnection) -> Any:
        return connection.driver_connection if self._is_adapted else connection

    def do_close(self, connection: LentConnection) -> None:
        connection.close()

    do_terminate = do_close
