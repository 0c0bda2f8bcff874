"""The law of own commits: the first write of a handler commits together with the mark
of its key.
"""
import math
import re
import time

import psycopg
from decisions import sqlstate_of
from psycopg.pq import TransactionStatus
from session import Cursor
from sql_text import controls_transaction, statements_of
from store import Connection, Members, Store

KEY_NOT_FOUND = "IK008"
COMMIT = re.compile(r"(COMMIT|END)( WORK| TRANSACTION)?")
QUERY = re.compile(r"[( ]*(SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|VALUES|TABLE)\b")
HARMLESS = re.compile(r"(BEGIN|START|ROLLBACK|ABORT|SAVEPOINT|RELEASE|SET|RESET|SHOW)\b")
NOTIFICATION = re.compile(r"\b(NOTIFY|PG_NOTIFY)\b")
# With Citus, a write on a worker gives the transaction no id. It leaves a lock, except in a
# function with force_delegation. query_to_xml lets the text name a table that only Citus has.
HAS_WRITTEN = """
SELECT CASE
  WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN true
  WHEN pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NULL THEN false
  ELSE pg_catalog.query_to_xml($$
    SELECT FROM pg_catalog.pg_locks
    WHERE pid = pg_catalog.pg_backend_pid() AND mode = 'RowExclusiveLock'
    UNION ALL
    SELECT FROM pg_catalog.pg_dist_object WHERE force_delegation$$, false, true, '')::text <> ''
END"""


class Watcher:
    """Sends the statements of one attempt, on whichever connection the handler has borrowed."""

    def __init__(self, store: Store, claim: Members) -> None:
        self.sqlstates: list[str] = []
        self.has_marked = False
        self.is_single_commit = False  # the transaction of the mark is all that the handler did
        self._store = store
        self._claim = claim
        self._watch_until = math.inf

    @property
    def _is_watching(self) -> bool:
        return time.monotonic() < self._watch_until

    def stop(self, after_seconds: float = 0) -> None:
        self._watch_until = min(self._watch_until, time.monotonic() + after_seconds)

    def send(self, connection: Connection, text: str) -> Cursor:
        self.is_single_commit = False
        try:
            return self._watch(connection, text) if self._is_watching else connection.execute(text)
        except psycopg.Error as error:
            if sqlstate := sqlstate_of(error):
                self.sqlstates.append(sqlstate)
            raise

    def mark_first(self, lock_timeout: str | None = None) -> None:
        """Commits the mark on a connection of its own. Raises IK008 after a takeover."""
        self.is_single_commit = False
        if not self._is_watching:
            return
        try:
            self._store.mark_alone(self._claim, lock_timeout)
        except psycopg.Error:
            if self._is_watching:  # otherwise the key was closed meanwhile
                raise
        self._note_mark()

    def _note_mark(self) -> None:
        self.has_marked = True
        self.stop()

    def _watch(self, connection: Connection, text: str) -> Cursor:
        statements = statements_of(text)
        status = connection.info.transaction_status
        if any(NOTIFICATION.search(statement) for statement in statements):
            return self._send_after_mark(connection, text)  # the server sees no write in it
        if status == TransactionStatus.INTRANS and not controls_transaction(text):
            return connection.execute(text)
        if len(statements) != 1:
            return self._send_after_mark(connection, text)
        if HARMLESS.match(statements[0]) or status == TransactionStatus.INERROR:
            return connection.execute(text)
        if COMMIT.fullmatch(statements[0]) and status == TransactionStatus.INTRANS:
            return self._commit(connection)
        if QUERY.match(statements[0]):
            return self._send_in_transaction(connection, text)
        return self._send_after_mark(connection, text)

    def _send_after_mark(self, connection: Connection, text: str) -> Cursor:
        self.mark_first()
        return connection.execute(text)

    def _send_in_transaction(self, connection: Connection, text: str) -> Cursor:
        connection.execute("BEGIN")
        try:
            result = connection.execute(text)
        except psycopg.Error:
            _roll_back(connection)
            raise
        self._commit(connection)
        return result

    def _commit(self, connection: Connection) -> Cursor:
        try:
            # A deferred trigger can be the first to write, and can wait for another transaction.
            connection.execute("SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT idempotency_mark")
            has_marked = self._mark_in(connection)
        except psycopg.Error:
            _roll_back(connection)
            raise
        result = connection.execute("COMMIT")
        if has_marked:
            self.is_single_commit = not self.has_marked
            self._note_mark()
        return result

    def _mark_in(self, connection: Connection) -> bool:
        """Says whether the transaction has the mark."""
        try:
            return self._store.mark(connection, self._claim, always=False)
        except psycopg.Error as error:
            if connection.closed:
                raise
            refusal = error
        connection.execute("ROLLBACK TO idempotency_mark")
        if connection.execute(HAS_WRITTEN).fetchall()[0][0]:
            # This transaction can have deleted the key, and the other connection waits for it.
            lock_timeout = "200ms" if refusal.sqlstate == KEY_NOT_FOUND else None
            try:
                self.mark_first(lock_timeout)
            except psycopg.errors.LockNotAvailable:
                raise refusal from None
        return False


def _roll_back(connection: Connection) -> None:
    if not connection.closed:
        connection.execute("ROLLBACK")
