"""Driver, which sends our own statements on a connection and tells its state."""

import contextlib
import functools
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from pg_idempotency._base.failure import (
    OnError,
    looks_lost,
    message_of,
    note_missed_deadline,
    sqlstate_of,
)
from pg_idempotency._base.log import logger, printable
from pg_idempotency._sql import prepared, private
from pg_idempotency._sql.cursors import is_server_side
from pg_idempotency._sql.deadlines import AsyncpgDeadline, LibpqDeadline, Timeout
from pg_idempotency._sql.deadlines import command_timeout_of, shut_down_socket

# Runs a statement without parameters on the connection of the request, and returns its rows.
Run = Callable[[str], Sequence[Sequence[Any]]]

# The values of libpq's PQtransactionStatus.
IDLE = 0
IN_ERROR = 3

NO_DEADLINE = contextlib.nullcontext()
NO_REPLY = "PostgreSQL did not reply within {:g} s"


class Driver:
    def __init__(
        self, dbapi: Any, native: Any, is_postgresql: bool, timeout: Timeout | None = None
    ) -> None:
        """The two connections differ if SQLAlchemy adapts an asynchronous driver.

        timeout is the option database_timeout. A request without a key has None, so no deadlines.
        """
        self.dbapi = dbapi
        self.native = native
        self.is_postgresql = is_postgresql
        # psycopg 3 makes a new object for each use of info, so its pgconn is cheaper to ask.
        self._libpq: Any = getattr(native, "pgconn", None) or getattr(native, "info", None)
        self._is_psycopg = hasattr(self._libpq, "transaction_status")
        # Of a text with several statements. That is psycopg 3, unless SQLAlchemy adapts it.
        self.returns_each_result = dbapi is native and hasattr(native, "pgconn")
        self._returns_first_result = dbapi is not native and hasattr(native, "pgconn")
        self.is_blocking_psycopg = dbapi is native and self._is_psycopg
        self.is_asyncpg = hasattr(native, "is_in_transaction")
        self.timeout_option = timeout
        self._timeout = timeout if self._is_psycopg or self.is_asyncpg else None
        self._has_logged_loss = False

    @functools.cached_property
    def for_handler(self) -> Driver:
        """The same connection without deadlines, for a statement that does the handler's work.

        Its deferred triggers and its commits may take as long as the application allows.
        """
        return Driver(self.dbapi, self.native, self.is_postgresql)

    def deadline(self, wait_for_key: float = 0) -> AbstractContextManager[None]:
        """Encloses a statement of ours, which may wait for a key for so many further seconds."""
        if self._timeout is None or self.is_closed:
            return NO_DEADLINE
        if wait_for_key == math.inf and not self.is_asyncpg:
            return OnError(self.log_if_lost)
        return self._within(self._timeout.seconds, wait_for_key)

    def commit_deadline(self, wait_for_key: float = 0) -> AbstractContextManager[None]:
        """deadline() for a statement that commits, where only the application's timeout counts.

        A commit can wait for a standby, and its backend would stay if we closed the connection.
        asyncpg sends BEGIN apart, so that BEGIN keeps the default deadline.
        """
        return self.deadline(wait_for_key if self.has_explicit_timeout else math.inf)

    @property
    def has_explicit_timeout(self) -> bool:
        if self._timeout is not None and self._timeout.is_explicit:
            return True
        return self.is_asyncpg and bool(command_timeout_of(self.native))

    def disconnect(self) -> None:
        """Makes the running statement fail, without a cancel request."""
        self._has_logged_loss = True
        with contextlib.suppress(Exception):  # it is closed already
            if self.is_asyncpg:
                self.native.terminate()
            else:
                shut_down_socket(self.native)

    @contextlib.contextmanager
    def _within(self, timeout: float, wait_for_key: float) -> Iterator[None]:
        arguments = self.native, timeout, wait_for_key
        deadline = AsyncpgDeadline(*arguments) if self.is_asyncpg else LibpqDeadline(*arguments)
        try:
            try:
                yield
            finally:
                deadline.stop()
        except BaseException as error:
            if not deadline.is_missed:
                self.log_if_lost(error)
                raise
            reason = NO_REPLY.format(deadline.seconds)
            self._log_loss(reason)
            if deadline.has_interrupted or (isinstance(error, Exception) and not looks_lost(error)):
                raise note_missed_deadline(ConnectionError(reason)) from None
            note_missed_deadline(error)
            raise

    def log_if_lost(self, error: BaseException) -> None:
        """A 503 or a repeated statement hides the loss from the application, so we log it."""
        if self._timeout is not None and self.is_closed and looks_lost(error):
            self._log_loss(message_of(error))

    def _log_loss(self, reason: str) -> None:
        if not self._has_logged_loss:
            self._has_logged_loss = True
            logger.warning("pg_idempotency lost a database connection: %s", printable(reason))

    def rows(self, sql: str) -> Sequence[Sequence[Any]]:
        """Runs a statement without parameters."""
        cursor = self.dbapi.cursor()
        try:
            with self.deadline():
                cursor.execute(sql)
            return list(cursor.fetchall()) if cursor.description else []
        finally:
            cursor.close()

    def rows_with(self, sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
        """Runs a query with parameters such as :name. It needs psycopg, and a deadline()."""
        with self.dbapi.cursor() as cursor:
            cursor.execute(_for_psycopg(sql, *values), values)
            return list(cursor.fetchall())

    def rows_alone(
        self, sql: str, values: Mapping[str, object], wait_for_key: float
    ) -> Sequence[Sequence[Any]]:
        """rows_with() for a query that commits by itself. It is prepared if that pays.

        It needs is_blocking_psycopg, and a connection without a transaction.
        """
        if not self.is_autocommit:
            with self._in_autocommit_mode():
                return self.rows_alone(sql, values, wait_for_key)
        statements = self._prepared
        # A query without parameters runs only once, or has its values in its text.
        name = statements.name_of(_numbered(sql, *values), self.rows) if values else None
        try:
            with self.commit_deadline(wait_for_key):
                return self._send(sql, name, values)
        except Exception as error:
            if name is None or sqlstate_of(error) not in prepared.UNUSABLE:
                raise
        statements.forget()
        with self.commit_deadline(wait_for_key):
            return self._send(sql, None, values)

    @functools.cached_property
    def _prepared(self) -> prepared.PreparedStatements:
        return prepared.statements_of(self.native, self._libpq.backend_pid)

    def _send(
        self, sql: str, name: str | None, values: Mapping[str, object]
    ) -> Sequence[Sequence[Any]]:
        """name is that of the prepared statement, if there is one."""
        if self._can_skip_cursor:
            return private.psycopg_call(self.native, _numbered(sql, *values), name, values.values())
        return self.rows_with(sql if name is None else _execute_of(name, *values), values)

    @property
    def _can_skip_cursor(self) -> bool:
        """A cursor of psycopg 3 does more work than all the rest of a statement."""
        return self.returns_each_result and not self._libpq.pipeline_status

    def run(self, statements: Sequence[str]) -> None:
        """Sends statements without results, in one round trip if the driver can."""
        if self.is_asyncpg and len(statements) > 1 and not self.has_left_transaction:
            self._last_tag_of(statements)
            return
        for text in self._messages_of(statements):
            self.rows(text)

    def finds_row(self, statements: Sequence[str]) -> bool:
        """Whether the only query has a row. It must come last, unless returns_each_result.

        It needs an open transaction. An error of asyncpg does not pass through SQLAlchemy.
        """
        if self.is_asyncpg:
            return self._last_tag_of(statements) != "SELECT 0"
        if self._returns_first_result:
            self.run(statements[:-1])
            return bool(self.rows(statements[-1]))
        if not self.returns_each_result:
            return bool([self.rows(text) for text in self._messages_of(statements)][-1])
        with self.deadline():
            return bool(private.psycopg_run(self.native, "; ".join(statements)))

    def _last_tag_of(self, statements: Sequence[str]) -> str:
        """SQLAlchemy prepares each statement, and asyncpg itself does not."""
        with self.deadline():
            return str(self.dbapi.run_async(lambda native: native.execute("; ".join(statements))))

    def roll_back(self) -> None:
        if not self.is_autocommit:
            with self.deadline():
                self.dbapi.rollback()
        elif not self.has_left_transaction:
            self.rows("ROLLBACK")

    @contextlib.contextmanager
    def _in_autocommit_mode(self) -> Iterator[None]:
        self.dbapi.autocommit = True
        try:
            yield
        finally:
            if not self.is_closed:
                self.dbapi.autocommit = False

    def can_join(self, cursor: Any) -> bool:
        """Whether a statement joined to a query shares only its transaction and round trip."""
        binds_in_client = hasattr(cursor, "mogrify")  # so it never prepares its text
        if not (self._is_psycopg and binds_in_client) or is_server_side(cursor):
            return False
        return bool(self._libpq.transaction_status == IDLE and self.dbapi.autocommit)

    def with_begin(self, sql: str) -> str:
        """Joins BEGIN to a statement, so that its cursor still has its result. See can_join().

        A BEGIN takes the earlier statements of its text into its transaction.
        """
        return f"{sql}\n;BEGIN" if self.returns_each_result else f"BEGIN;\n{sql}"

    def _messages_of(self, statements: Sequence[str]) -> Sequence[str]:
        return ["; ".join(statements)] if statements and self._sends_several else statements

    @property
    def _sends_several(self) -> bool:
        """The server cannot prepare a text with several statements."""
        return self._is_psycopg and getattr(self.native, "prepare_threshold", None) != 0

    @property
    def is_autocommit(self) -> bool:
        return bool(getattr(self.dbapi, "autocommit", False))

    @property
    def may_have_work_to_commit(self) -> bool:
        """Whether a commit() of the driver would reach the server."""
        return not (self.is_closed or self.is_autocommit or self.has_left_transaction)

    def raise_error(self, sqlstate: str, message: str) -> None:
        """Fails as the server does, with the driver's own exception."""
        self.rows(f"DO $$ BEGIN RAISE '{message}' USING ERRCODE = '{sqlstate}'; END $$")

    @property
    def is_closed(self) -> bool:
        if self.is_asyncpg:
            return bool(self.native.is_closed())
        return bool(getattr(self.native, "closed", False))

    @property
    def has_left_transaction(self) -> bool:
        if self.is_asyncpg:  # a terminated connection cannot tell
            return not (self.native.is_closed() or self.native.is_in_transaction())
        return self._is_psycopg and self._libpq.transaction_status == IDLE

    def has_failed(self) -> bool:
        """Whether the transaction can only roll back. An error in the driver leaves it intact."""
        if self.is_closed:
            return True
        if self._is_psycopg:
            return bool(self._libpq.transaction_status == IN_ERROR)
        try:
            self.rows("SELECT 1")
        except Exception as error:
            return sqlstate_of(error) is not None or self.is_closed
        return False


@functools.lru_cache
def _for_psycopg(sql: str, *names: str) -> str:
    sql = sql.replace("%", "%%")
    for name in names:
        sql = re.sub(rf"\(:{name}\b", f"(%({name})s", sql)
    return sql


@functools.lru_cache
def _numbered(sql: str, *names: str) -> str:
    for number, name in enumerate(names, 1):
        sql = re.sub(rf"\(:{name}\b", f"(${number}", sql)
    return sql


def _execute_of(statement: str, *names: str) -> str:
    arguments = ", ".join(f"(:{name})" for name in names)
    return f"EXECUTE {statement}({arguments})"
