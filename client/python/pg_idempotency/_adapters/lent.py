"""The connection of a request as SQLAlchemy sees it: one more connection of the driver.

SQLAlchemy puts an ordinary Connection on top, so sessions and inspectors behave as always.
"""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any, Callable, Iterator, Mapping

from pg_idempotency._adapters import private
from pg_idempotency._transaction.cursor import is_server_side, lend
from pg_idempotency._transaction.guard import SharedConnection
from pg_idempotency._transaction.local_state import ISOLATION_LEVELS, is_stricter, isolation_level
from pg_idempotency._transaction.savepoints import Work
from pg_idempotency._transaction.sql_text import Text, either_writes
from pg_idempotency.failure import Doomed

if TYPE_CHECKING:
    from pg_idempotency.sqlalchemy import EngineTransaction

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
        self._work_of_driver: Work | None = None  # as long as it has no statement of SQLAlchemy
        self.autocommit = transaction.is_autocommit
        self.user: Any = None  # the Connection of SQLAlchemy on top of this one

    def __getattr__(self, name: str) -> Any:
        if name == "run_async" and hasattr(self._shared.driver.dbapi, name):
            self.prepare_driver()  # that method passes the driver to a function
        return getattr(self._own or self._shared.driver.dbapi, name)

    @property
    def driver_connection(self) -> Any:
        """For example for COPY. We do not see the statements of an asynchronous driver."""
        if self._shared.driver.native is self._shared.driver.dbapi:
            return self  # the driver is not asynchronous, so we can stand in for it
        if private.sqlalchemy_can_await():
            self.prepare_driver()
        elif self._own is None and not self._uses_driver:
            self._use_driver_in_open_work()
        return self.native

    def prepare_driver(self) -> None:
        """Waits for the turn, and sets a savepoint for the statements that we will not see."""
        if self._own is None and not self._transaction.is_lent():
            self._connect_alone()
        self._uses_driver = self._own is None
        self._expect_unseen_statements()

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
        self._commit_driver_in_autocommit_mode()
        self._end_work(self._shared.commit)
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
                actual = isolation_level(self._shared.driver)
            if is_stricter(level, actual):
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
        self._transaction.refuse_if_abandoned()
        if self._has_lost_writes:
            raise Doomed(TOO_LATE)
        self._turns.wait_for_request()
        self._own = self._transaction.engine.raw_connection()

    def _begin_statement(self, writes: bool | None) -> Work:
        work = self._work = self._work or self._shared.begin()
        work.uses_driver = self._uses_driver
        self._turns.wait_for_turn(work)
        if work is not self._work:
            raise Doomed(TOO_LATE)
        work.writes = either_writes(work.writes, writes)
        return work

    def _expect_unseen_statements(self) -> None:
        if not self._uses_driver or not self._transaction.is_lent():
            return
        if self._shared.driver.is_closed:
            return
        is_new = self._work is None
        work = self._begin_statement(None)
        if is_new:
            self._work_of_driver = work
        with self._turns.mutex:
            self._shared.expect_unseen_statements(work)

    def _use_driver_in_open_work(self) -> None:
        """Outside of a greenlet we can send nothing, so the savepoint must be there already."""
        work = self._work
        if work is None or not self._shared.savepoints.is_innermost(work):
            self._shared.refuse(DRIVER_TOO_EARLY)
        self._uses_driver = work.uses_driver = True
        work.writes = either_writes(work.writes, None)
        self._shared.savepoints.note_writes(True)

    def _commit_driver_in_autocommit_mode(self) -> None:
        """asyncpg is always in that mode until SQLAlchemy runs a statement."""
        work = self._work
        if work is None or work is not self._work_of_driver:
            return
        if not self.autocommit and not self._shared.driver.is_asyncpg:
            return
        with contextlib.suppress(Exception):  # the work has failed then
            self._end_work(self._shared.commit)
        if work.has_failed:  # its rollback has taken the statements before the failure along
            self._shared.refuse_success(DRIVER_WITHOUT_TRANSACTION)

    def _roll_back_work(self) -> None:
        self._commit_driver_in_autocommit_mode()
        work = self._work
        if work is not None and work is self._work_of_driver:
            # We cannot see whether a transaction() of psycopg would have committed the writes.
            with self._turns.mutex:
                if self._shared.has_uncommitted_writes(work):
                    self._shared.refuse_success(DRIVER_WITHOUT_TRANSACTION)
        self._end_work(self._shared.roll_back)

    @contextlib.contextmanager
    def _statement(self, text: Text, has_cursor: bool) -> Iterator[str | None]:
        if not self._transaction.is_lent():
            raise Doomed(TOO_LATE)
        self._commit_driver_in_autocommit_mode()
        self._work_of_driver = None
        # The rollback of another task would end a row lock or a server-side cursor.
        needs_turn = None if text.locks_rows or has_cursor else False
        work = self._begin_statement(either_writes(text.writes, needs_turn))
        if not self.autocommit:
            with self._turns.mutex:
                with self._shared.statement(work, text) as substitute:
                    yield substitute
                if private.sqlalchemy_is_outside_of_transaction(self.user):
                    self._shared.note_outside_of_transaction(text)
            return
        try:
            with self._turns.mutex, self._shared.single_statement(text) as substitute:
                yield substitute
        finally:
            self._end_work(self._shared.roll_back)  # it has only held the turn
            self._expect_unseen_statements()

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

    def get_driver_connection(self, connection: LentConnection) -> Any:
        return connection.driver_connection

    def do_close(self, connection: LentConnection) -> None:
        connection.close()

    do_terminate = do_close
