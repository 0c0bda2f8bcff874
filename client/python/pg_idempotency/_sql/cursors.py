"""LentCursor, which shows us a handler's statements before they run."""

import contextlib
import functools
import operator
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any, cast

from pg_idempotency._sql.sql_text import Text, text_of

# Encloses a statement. It yields the SQL to send in its place, if any.
Enclose = Callable[[Text], AbstractContextManager[str | None]]

# The first argument of these methods is SQL, as that of execute() is.
WITH_SQL = ("executemany", "copy_expert")
# These run a statement like this one.
WITHOUT_SQL = {"callproc": "SELECT f()", "copy_from": "COPY t FROM STDIN", "copy_to": "TABLE t"}
FETCHES = ("fetchone", "fetchmany", "fetchall", "scroll")
ROWS_PER_FETCH = 100


def is_server_side(cursor: Any) -> bool:
    """A cursor of psycopg has a name then, and SQLAlchemy marks those for asyncpg."""
    return bool(getattr(cursor, "name", None) or getattr(cursor, "server_side", False))


class LentCursor:
    _cursor: Any
    _statement: Enclose
    _text = text_of("")  # of the last statement

    # Nearly every statement uses these, and __getattr__() is slow.
    close = property(operator.attrgetter("_cursor.close"))
    description = property(operator.attrgetter("_cursor.description"))
    rowcount = property(operator.attrgetter("_cursor.rowcount"))

    def __init__(self, cursor: Any, statement: Enclose) -> None:
        vars(self).update(_cursor=cursor, _statement=statement)

    def execute(self, *arguments: Any, **options: Any) -> Any:
        return self._run("execute", *arguments, **options)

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
        if type(sql) is str:
            return text_of(sql)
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
    hidden = {name for name in vars(native) if not (name.startswith("__") or hasattr(kind, name))}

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
