"""The law of one transaction: the handler's transactions become savepoints, or the request fails.

The libraries of this project serve more handlers. This one refuses where that is simpler.
"""
import contextlib
import secrets
import threading
from collections.abc import Iterator
from typing import NoReturn

import psycopg
from local_state import KEEP_ADVISORY_LOCKS, LocalSettings, Unreadable, only_sets
from psycopg.pq import TransactionStatus
from session import Cursor, Database
from sql_text import controls_transaction
from store import Connection

# The handler would not get these errors without the transaction of the request.
CAUSED_BY_THE_LIBRARY = ("25001", "2D000", "IK002")


class Doomed(Exception):
    """The request gets a 500 and commits nothing, even if the handler catches this."""


def savepoint_name() -> str:
    return f"idempotency_{secrets.token_hex(8)}"


class SharedConnection:
    """Stands in for the pool of the application during one attempt."""

    def __init__(self, connection: Connection, pool: Database, check: str) -> None:
        self.sqlstates: list[str] = []
        self._connection = connection
        self._pool = pool
        self._check = check  # of deferred constraints
        self._doom: Doomed | None = None
        self._unlocks = 0
        self._turn = threading.RLock()  # other threads wait for an open transaction
        self._is_in_transaction = False
        self._has_responded = False
        self._has_ended = threading.Event()

    def execute(self, statement: str) -> Cursor:
        with self._turn:
            if not self._has_responded:
                with self._own_transaction(keeps_settings=only_sets(statement)) as transaction:
                    return transaction.execute(statement)
        return self._pool_after_the_end().execute(statement)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[Database]:
        with self._turn:
            if not self._has_responded:
                with self._own_transaction(keeps_settings=False) as transaction:
                    yield transaction
                return
        with self._pool_after_the_end().transaction() as real:
            yield real

    def finish(self) -> None:
        """Call this when the handler responds. It waits for open work, and raises the doom."""
        with self._turn:
            self._has_responded = True
        if self._doom is not None:
            raise self._doom

    def close(self) -> None:
        """Call this when the attempt is over. Later work then gets the real pool."""
        self._has_ended.set()

    def send(self, statement: str, settings: LocalSettings) -> Cursor:
        if controls_transaction(statement):
            self._refuse("the handler sent transaction control as text")
        with self._noting_errors():
            settings.note(statement)
            if "pg_advisory_unlock" in statement.lower():
                self._unlocks += 1
                self._connection.execute(KEEP_ADVISORY_LOCKS)
            return self._connection.execute(statement)

    @contextlib.contextmanager
    def savepoint(self) -> Iterator[None]:
        """Like COMMIT, its end rolls back if a statement has failed."""
        name = savepoint_name()
        unlocks_before = self._unlocks
        self._connection.execute(f"SAVEPOINT {name}")
        is_kept = False
        try:
            yield
            is_kept = not self._has_failed()
        finally:
            if is_kept:
                self._connection.execute(f"RELEASE {name}")
            elif not self._connection.closed:
                self._connection.execute(f"ROLLBACK TO {name}; RELEASE {name}")
                if self._unlocks > unlocks_before:
                    self._refuse("a rollback has released an advisory lock too early")

    @contextlib.contextmanager
    def _own_transaction(self, keeps_settings: bool) -> Iterator[Database]:
        if self._is_in_transaction:
            self._refuse("this work cannot wait for the open transaction, which could undo it")
        settings = LocalSettings(self._connection)
        self._is_in_transaction = True
        try:
            with self.savepoint():
                yield InnerTransaction(self, settings)
                if not self._has_failed():
                    with self._noting_errors():
                        self._connection.execute(self._check)
                        if not keeps_settings:
                            settings.end()
        finally:
            self._is_in_transaction = False

    @contextlib.contextmanager
    def _noting_errors(self) -> Iterator[None]:
        try:
            yield
        except Unreadable as error:
            self._refuse(str(error))
        except psycopg.Error as error:
            if error.sqlstate in CAUSED_BY_THE_LIBRARY:
                self._refuse("the statement cannot run in the transaction of a request")
            if error.sqlstate:
                self.sqlstates.append(error.sqlstate)
            raise

    def _pool_after_the_end(self) -> Database:
        self._has_ended.wait()
        return self._pool

    def _has_failed(self) -> bool:
        return self._connection.info.transaction_status != TransactionStatus.INTRANS

    def _refuse(self, reason: str) -> NoReturn:
        self._doom = Doomed(f"{reason}: give this route the rule atomic: false")
        raise self._doom from None


class InnerTransaction:
    """A transaction of the handler."""

    def __init__(self, shared: SharedConnection, settings: LocalSettings) -> None:
        self._shared = shared
        self._settings = settings

    def execute(self, statement: str) -> Cursor:
        return self._shared.send(statement, self._settings)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[Database]:
        with self._shared.savepoint():
            yield self
