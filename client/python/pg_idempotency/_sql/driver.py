"""Uses the connection of a request through the DB-API and the public interface of its driver.

Driver sends our own statements. LentCursor shows us a handler's statements before they run.
"""

import contextlib
import functools
import math
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, cast

from pg_idempotency._base.failure import looks_lost, message_of, note_missed_deadline, sqlstate_of
from pg_idempotency._base.log import logger, printable
from pg_idempotency._sql.deadlines import AsyncpgDeadline, LibpqDeadline, Timeout
from pg_idempotency._sql.deadlines import command_timeout_of, shut_down_socket
from pg_idempotency._sql.sql_text import Text, text_of

# Runs a statement without parameters on the connection of the request, and returns its rows.
Run = Callable[[str], Sequence[Sequence[Any]]]
# Encloses a statement. It yields the SQL to send in its place, if any.
Enclose = Callable[[Text], AbstractContextManager[str | None]]

# The first argument of these methods is SQL.
WITH_SQL = ("execute", "executemany", "copy_expert")
# These run a statement like this one.
WITHOUT_SQL = {"callproc": "SELECT f()", "copy_from": "COPY t FROM STDIN", "copy_to": "TABLE t"}
FETCHES = ("fetchone", "fetchmany", "fetchall", "scroll")
ROWS_PER_FETCH = 100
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
        self.is_asyncpg = hasattr(native, "is_in_transaction")
        self._timeout = timeout if self._is_psycopg or self.is_asyncpg else None
        self._has_logged_loss = False

    def for_handler(self) -> Driver:
        """The same connection without deadlines, for a statement that does the handler's work.

        Its deferred triggers and its commits may take as long as the application allows.
        """
        return Driver(self.dbapi, self.native, self.is_postgresql)

    def deadline(self, wait_for_key: float = 0) -> AbstractContextManager[None]:
        """Encloses a statement of ours, which may wait for a key for so many further seconds."""
        if self._timeout is None or self.is_closed:
            return NO_DEADLINE
        return self._within(self._timeout.seconds, wait_for_key)

    def commit_deadline(self, wait_for_key: float = 0) -> AbstractContextManager[None]:
        """deadline() for a statement that commits, where only the application's timeout counts.

        A commit can wait for a standby, and its backend would stay if we closed the connection.
        asyncpg sends BEGIN apart, so that BEGIN keeps the default deadline.
        """
        return self.deadline(wait_for_key if self.has_explicit_timeout else math.inf)

    @property
    def has_explicit_timeout(self) -> bool:
        is_explicit = self._timeout is not None and self._timeout.is_explicit
        return is_explicit or bool(command_timeout_of(self.native))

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

    def run(self, statements: Sequence[str]) -> None:
        """Sends statements without results, in one round trip if the driver can."""
        if self.is_asyncpg and len(statements) > 1 and not self.has_left_transaction:
            # SQLAlchemy prepares each statement, and asyncpg itself does not.
            with self.deadline():
                self.dbapi.run_async(lambda native: native.execute("; ".join(statements)))
            return
        for text in self._messages_of(statements):
            self.rows(text)

    def last_rows(self, statements: Sequence[str]) -> Sequence[Sequence[Any]]:
        """Returns the rows of the only query, which must come last unless returns_each_result."""
        if not self.returns_each_result:
            return [self.rows(text) for text in self._messages_of(statements)][-1]
        with self.dbapi.cursor() as cursor, self.deadline():
            cursor.execute("; ".join(statements), prepare=False)
            while cursor.description is None and cursor.nextset():
                pass
            return list(cursor.fetchall())

    def roll_back(self) -> None:
        if not self.is_autocommit:
            with self.deadline():
                self.dbapi.rollback()
        elif not self.has_left_transaction:
            self.rows("ROLLBACK")

    @contextlib.contextmanager
    def in_autocommit_mode(self) -> Iterator[None]:
        """For a connection without a transaction. It needs psycopg."""
        if self.is_autocommit:
            yield
            return
        self.dbapi.autocommit = True
        try:
            yield
        finally:
            if not self.is_closed:
                self.dbapi.autocommit = False

    def can_prefix(self, cursor: Any) -> bool:
        """Whether a statement in front of a query shares only its transaction and round trip."""
        binds_in_client = hasattr(cursor, "mogrify") and not is_server_side(cursor)
        if not self._sends_several or not binds_in_client or self.is_closed:
            return False
        return self.is_autocommit and self.has_left_transaction

    def _messages_of(self, statements: Sequence[str]) -> Sequence[str]:
        return ["; ".join(statements)] if statements and self._sends_several else statements

    @property
    def _sends_several(self) -> bool:
        """The server cannot prepare a text with several statements."""
        return self._is_psycopg and getattr(self.native, "prepare_threshold", None) != 0

    @property
    def returns_each_result(self) -> bool:
        """Of a text with several statements. That is psycopg 3, unless SQLAlchemy adapts it."""
        return self.dbapi is self.native and hasattr(self.native, "pgconn")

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


def is_server_side(cursor: Any) -> bool:
    """A cursor of psycopg has a name then, and SQLAlchemy marks those for asyncpg."""
    return bool(getattr(cursor, "name", None) or getattr(cursor, "server_side", False))


class LentCursor:
    _cursor: Any
    _statement: Enclose
    _text: Text  # of the last statement

    def __init__(self, cursor: Any, statement: Enclose) -> None:
        vars(self).update(_cursor=cursor, _statement=statement, _text=text_of(""))

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._cursor, name)
        if name in WITH_SQL or name in WITHOUT_SQL:
            return functools.partial(self._run, name)
        if name == "copy":
            return self._copy
        if name == "stream":
            return self._stream
        if name in FETCHES and is_server_side(self._cursor):
            return functools.partial(self._fetch, member)
        return member

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._cursor, name, value)

    def __iter__(self) -> Iterator[Any]:
        return self._fetched_rows() if is_server_side(self._cursor) else iter(self._cursor)

    def __next__(self) -> Any:
        return next(self._cursor)

    def __enter__(self) -> LentCursor:
        return self

    def __exit__(self, *_: object) -> None:
        self._cursor.close()

    def _run(self, method: str, *arguments: Any, **options: Any) -> Any:
        sql = WITHOUT_SQL.get(method) or _sql_in(arguments, options)
        vars(self).update(_text=self._text_of(sql))
        result = self._execute(method, arguments, options)
        return self if result is self._cursor else result

    def _execute(self, method: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        with self._statement(self._text) as substitute:
            if substitute is not None and arguments:
                arguments = (substitute, *arguments[1:])
            return getattr(self._cursor, method)(*arguments, **options)

    @contextlib.contextmanager
    def _copy(self, *arguments: Any, **options: Any) -> Iterator[Any]:
        with self._statement(self._text_of(_sql_in(arguments, options))):
            with self._cursor.copy(*arguments, **options) as copy:
                yield copy

    def _stream(self, *arguments: Any, **options: Any) -> Iterator[Any]:
        with self._statement(self._text_of(_sql_in(arguments, options))):
            yield from self._cursor.stream(*arguments, **options)

    def _fetch(self, method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """The server runs the next part of the query only now."""
        with self._statement(self._text):
            return method(*arguments, **options)

    def _fetched_rows(self) -> Iterator[Any]:
        while rows := self.fetchmany(getattr(self._cursor, "itersize", ROWS_PER_FETCH)):
            yield from rows

    def _text_of(self, sql: Any) -> Text:
        """The drivers also take bytes, and statements that are composed of parts."""
        if hasattr(sql, "as_string"):
            return text_of(sql.as_string(self._cursor))
        return text_of(sql.decode(errors="replace") if isinstance(sql, bytes) else str(sql))


def lend(cursor: Any, statement: Enclose, kind: type[LentCursor] = LentCursor) -> LentCursor:
    """statement encloses each statement, and each fetch from the server."""
    psycopg2 = sys.modules.get("psycopg2.extensions")
    if psycopg2 is None or not isinstance(cursor, psycopg2.cursor):
        return kind(cursor, statement)
    lent = _also_of_type(cast(type, kind), psycopg2.cursor)(cursor, statement)
    psycopg2.cursor.__init__(lent, cursor.connection)
    return lent


@functools.cache
def _also_of_type(kind: type, native: type) -> type[LentCursor]:
    """The functions of psycopg 2 in C, such as quote_ident, check the type of a cursor."""
    hidden = {name for name in vars(native) if not name.startswith("__")}

    return type(kind.__name__, (kind, native), {name: Hidden(name) for name in hidden})


class Hidden:
    """Hides an attribute of a base class, so that Python asks __getattr__()."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: Any, owner: object = None) -> Any:
        return self if instance is None else instance.__getattr__(self._name)


def _sql_in(arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
    if arguments:
        return arguments[0]
    return next((options[name] for name in ("query", "sql", "statement") if name in options), "")
