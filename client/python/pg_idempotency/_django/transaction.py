"""The transaction of a request on a Django connection.

The view sees that connection in autocommit mode, as it would without a key. The view's statements
and its outermost atomic() blocks become savepoints.
"""

import contextlib
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from django.db import connections, router
from django.db.transaction import atomic

from pg_idempotency._base.log import RequestLog
from pg_idempotency._django import private
from pg_idempotency._django.lease import Lease
from pg_idempotency._sql.cursors import LentCursor
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import Text, Writes, either_writes
from pg_idempotency._store.store import Store
from pg_idempotency._transaction.batch import Batch, lend_batching
from pg_idempotency._transaction.guard import Guard
from pg_idempotency._transaction.savepoints import Work
from pg_idempotency._transaction.transaction import Database, Hook, State, Transaction

HOW_TO_INSTALL = "Add 'pg_idempotency' to INSTALLED_APPS, and run manage.py migrate."
CONNECTED_AGAIN = (
    "The view connected to the database again, or closed its connection inside of atomic(). It "
    "would leave the transaction of the request. Do not call connect()."
)
SAVEPOINT_WITHOUT_ATOMIC = (
    "The view wrote to the database and called savepoint_rollback() outside of atomic(), where it "
    "undoes nothing. Put the savepoint into transaction.atomic()."
)
ROLLBACK_WITHOUT_ATOMIC = (
    "The view called set_rollback(True) outside of atomic(), and responded with a success. Put the "
    "writes and that call into transaction.atomic(), or respond with an error."
)


class DjangoDatabase(Database):
    """An alias as one request sees it."""

    has_connection_per_thread = True

    def __init__(self, store: Store, lease: Lease) -> None:
        super().__init__(store)
        self.lease = lease

    @property
    def vendor(self) -> str:
        return str(self.lease.connection.vendor)

    @property
    def has_lost_session(self) -> bool:
        return self.lease.is_lost

    def transaction(self, log: RequestLog) -> Transaction:
        return DjangoTransaction(self, log)

    def substitute_transaction(self) -> AbstractContextManager[object] | None:
        return None if self.vendor == "postgresql" else atomic(self.lease.using)

    def release_connection(self) -> None:
        self.lease.release()


class DjangoTransaction(Transaction):
    """Inside of another transaction, such as that of a TestCase, it is a savepoint itself."""

    def __init__(self, database: DjangoDatabase, log: RequestLog) -> None:
        # A step can run inside of another one, so each has names of its own.
        super().__init__(database.store, log, f"idempotency_{secrets.token_hex(4)}")
        self._lease = database.lease
        self._connection = connections[database.lease.using]
        self._driver: Driver | None = None
        self._work: Work | None = None  # None in autocommit mode
        self._is_autocommit = True
        self._has_written = False
        self._write_positions: dict[str, int] = {}  # by the id of their savepoint
        self.needs_rollback = False

    def _connect(self) -> Driver:
        self._connection.cursor().close()  # Django connects, and checks the health of an old one
        native = self._connection.connection
        self._driver = Driver(native, native, is_postgresql=True, timeout=self._timeout)
        self._is_nested = not native.autocommit
        with self._connection.wrap_database_errors:
            if self._is_nested:
                self._driver.run([f"SAVEPOINT {self._prefix}"])
            else:
                native.autocommit = False
        return self._driver

    def _query(self, sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
        with self._connection.wrap_database_errors:
            return self._guard.driver.rows_with(sql, values)

    @contextlib.contextmanager
    def _lending(self) -> Iterator[None]:
        with self._own_statements():
            self._guard.enclose_handler()  # the view can reach the driver at any time
        with contextlib.ExitStack() as stack:
            stack.enter_context(private.django_lent(self._connection, self))
            for alias in connections:
                if alias != self._connection.alias:
                    other = connections[alias]
                    stack.enter_context(private.django_wrapping(other, self._execute_elsewhere))
            yield

    def _take_back(self, is_error: bool) -> None:
        self.state = State.CLOSING
        self.roll_back_work()
        if self.needs_rollback and not is_error:
            self._guard.refuse_success(ROLLBACK_WITHOUT_ATOMIC)

    def _commit(self) -> None:
        driver = self._guard.driver
        with self._connection.wrap_database_errors:
            if self._is_nested:
                driver.run([f"RELEASE SAVEPOINT {self._prefix}"])
            else:
                driver.dbapi.commit()
        if self._is_nested:
            self._driver = None  # the connection is not ours to restore
            while self.hooks:
                self._connection.on_commit(self.hooks.pop(0))

    def _disconnect(self) -> None:
        if self._driver is None:
            return
        if self._is_discarded:
            self._discard(self._driver)
            return
        try:
            self._release_locks()
            if self._is_nested:
                commands = ("ROLLBACK TO", "RELEASE")
                self._driver.run([f"{command} SAVEPOINT {self._prefix}" for command in commands])
            else:
                with self._driver.deadline():
                    self._driver.dbapi.rollback()
                self._driver.dbapi.autocommit = True
        except Exception:  # the end of the connection rolls back and releases the locks
            self._discard(self._driver)

    def _discard(self, driver: Driver) -> None:
        driver.dbapi.close()  # or Django's pool would keep it
        if not private.django_is_lent(self._connection):
            self._lease.discard()

    # Django calls the following methods in place of those of the driver.

    def lend_cursor(self, cursor: Any) -> LentCursor:
        return lend_batching(cursor, self._guard.driver, self._statement)

    def set_autocommit(self, autocommit: bool) -> None:
        self._is_autocommit = autocommit
        if not autocommit:
            with self._connection.wrap_database_errors:
                self._guard.expect_unseen_statements(self._current_work())

    def commit_work(self) -> None:
        work, self._work = self._work, None
        if work is not None:
            with self._connection.wrap_database_errors:
                self._guard.commit(work)

    def roll_back_work(self) -> None:
        work, self._work = self._work, None
        if work is not None:
            self._guard.roll_back(work)

    def note_savepoint(self) -> str:
        savepoint = f"without_atomic_{len(self._write_positions)}"
        self._write_positions[savepoint] = self._guard.write_position()
        return savepoint

    def roll_back_to_noted(self, savepoint: str) -> None:
        """Django keeps the writes, but the view may expect that they are undone."""
        position = self._write_positions.get(savepoint)
        if position is not None and self._guard.has_written_since(position):
            self._guard.refuse_success(SAVEPOINT_WITHOUT_ATOMIC)

    def close_lent(self) -> None:
        if not self._is_autocommit:
            self._guard.refuse(CONNECTED_AGAIN)

    def connect_again(self) -> None:
        self._guard.refuse(CONNECTED_AGAIN)

    def add_hook(self, hook: Hook) -> None:
        self.hooks.append(hook)

    @property
    def _guard(self) -> Guard:
        assert self.guard is not None
        return self.guard

    def _current_work(self) -> Work:
        self._work = self._work or self._guard.begin()
        # The view may use the driver too.
        self._work.writes = either_writes(self._work.writes, Writes.MAYBE)
        return self._work

    def _statement(self, text: Text, batch: Batch | None) -> AbstractContextManager[str | None]:
        self.refuse_if_abandoned()
        if self.state is not State.LENT:  # the cursor has outlived the view
            return contextlib.nullcontext()
        self.is_used = True
        self._has_written |= text.writes is Writes.YES
        if self._is_autocommit:
            return self._guard.single_statement(text, batch)
        return self._guard.statement(self._current_work(), text, batch)

    def _execute_elsewhere(
        self, execute: Callable[..., Any], sql: Any, parameters: Any, many: bool, context: Any
    ) -> Any:
        other = context["connection"]
        if Text(str(sql)).writes is Writes.YES:
            self.log.warn(
                f"wrote to another database, {other.alias}. "
                "That is outside the transaction of the request, so a retry can write there again. "
                "With the rule atomic: False, the package watches all databases."
            )
        elif self._has_written and self._is_replica(other) and "FROM" in str(sql).upper():
            self.log.warn(
                f"read from {other.alias} after a write, which is not visible there before the "
                f"request commits. {self._how_to_read_own_rows()}"
            )
        return execute(sql, parameters, many, context)

    def _how_to_read_own_rows(self) -> str:
        """No router is asked about a query that names its database."""
        advice = f"Where the view names the database, write using({self._connection.alias!r})."
        if router.routers and type(router.routers[0]).__name__ == "PrimaryRouter":
            return advice
        return f"Put pg_idempotency.django.PrimaryRouter first in DATABASE_ROUTERS. {advice}"

    def _is_replica(self, other: Any) -> bool:
        return bool(other.settings_dict["NAME"] == self._connection.settings_dict["NAME"])
