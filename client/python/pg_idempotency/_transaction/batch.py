"""Sends our statements in the round trip of a handler's statement, if the handler cannot notice.

asyncpg has no way to do that. With psycopg 2 it is only safe if the handler's statement is a read.
"""

import abc
import datetime
import decimal
import re
import sys
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from pg_idempotency._sql import private
from pg_idempotency._sql.cursors import LentCursor, is_server_side, lend
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import Text, Writes

DATA_STATEMENT = re.compile(r"[(\s]*(SELECT|INSERT|UPDATE|DELETE|MERGE|WITH)\b")
# The grammar treats all values of such a type alike.
SCALARS = {type(None), bool, int, float, str, decimal.Decimal, uuid.UUID}
SCALARS |= {datetime.date, datetime.datetime}
SHAPES_MAX = 10_000

# The hashes of reads that the server has accepted, each with the types of its parameters.
_parsed_shapes: set[int] = set()


class Batch(abc.ABC):
    """One call of execute(), with the statements of ours that it takes along."""

    def __init__(self, driver: Driver, cursor: Any, arguments: tuple[Any, ...]) -> None:
        self._driver = driver
        self._cursor = cursor
        self._arguments = arguments
        self._before: Sequence[str] = ()
        self.query: bytes | None = None  # of the handler, if the cursor has seen a longer one

    def put_before(self, statements: Sequence[str]) -> None:
        """Sends them now or with the call. The last one has to be SAVEPOINT with an unused name.

        So if they have not run, the rollback after the error fails, and dooms the request.
        """
        self._before = statements

    def put_after(self, statement: str) -> bool:
        """Returns whether it will run if the call succeeds."""
        return False

    @property
    def has_failed_afterwards(self) -> bool:
        """Whether the error of execute() is that of the statement after the call."""
        return False

    @abc.abstractmethod
    def execute(self) -> Any:
        """Returns and raises what the method of the cursor would."""


class Pipeline(Batch):
    """For psycopg 3. Each statement remains a message of its own."""

    _after: str | None = None

    def put_after(self, statement: str) -> bool:
        self._after = statement
        return True

    @property
    def has_failed_afterwards(self) -> bool:
        return self._cursor.pgresult is not None

    def execute(self) -> Any:
        if not self._before and self._after is None:
            return self._cursor.execute(*self._arguments)
        errors: list[Exception] = []
        try:
            with self._driver.native.pipeline() as pipeline:
                try:
                    self._queue(pipeline)
                except Exception as error:  # or psycopg would log that it has skipped the rest
                    errors.append(error)
                private.psycopg_end_without_flush(pipeline)
        except Exception as error:
            errors.append(error)
        if errors:
            raise _cause_of_skipping(errors[0])
        return self._cursor

    def _queue(self, pipeline: Any) -> None:
        for statement in self._before:
            private.psycopg_queue(self._driver.native, pipeline, statement)
        self._cursor.execute(*self._arguments)
        if self._after is not None:
            private.psycopg_queue(self._driver.native, pipeline, self._after)


def _cause_of_skipping(error: BaseException) -> BaseException:
    """psycopg 3.1 can raise the error for a skipped statement on top of the real one."""
    skipped: type[Exception] = sys.modules["psycopg.errors"].PipelineAborted
    if isinstance(error, skipped):
        return error.__context__ or error
    return error


class PrefixedRead(Batch):
    """For psycopg 2, which can only put several statements into one text.

    A write must not be part of it, because its triggers can store current_query(). And after a
    syntax error not even our savepoint would be there, so the read has to be a known one.
    """

    def put_before(self, statements: Sequence[str]) -> None:
        self.query = self._bound() if self._shape() in _parsed_shapes else None
        if self.query is None:
            self._driver.run(statements)
        else:
            self._before = statements

    def execute(self) -> Any:
        if self.query is not None and self._has_run_behind_prefix(self.query):
            return None
        result = self._cursor.execute(*self._arguments)
        self._note_shape()
        return result

    def _has_run_behind_prefix(self, query: bytes) -> bool:
        """Returns False after an error that quotes the text. The read has not begun then."""
        try:
            self._cursor.execute("; ".join(self._before).encode() + b";\n" + query)
            return True
        except sys.modules["psycopg2"].Error as error:
            if error.diag.statement_position is None:
                raise
        self._driver.run([f"ROLLBACK TO {self._before[-1]}"])
        return False

    def _bound(self) -> bytes | None:
        """None if the driver or the server may refuse a value."""
        native = self._driver.native
        if native.encoding != "UTF8" or native.info.parameter_status("server_encoding") != "UTF8":
            return None
        try:
            return bytes(self._cursor.mogrify(*self._arguments))
        except Exception:
            return None

    def _shape(self) -> int | None:
        sql, values = (*self._arguments, None)[:2]
        if isinstance(values, Mapping):
            sql, values = (sql, *values), list(values.values())
        if values is not None and not isinstance(values, (list, tuple)):
            return None
        types = tuple(map(type, values or ()))
        return hash((sql, types)) if SCALARS.issuperset(types) else None

    def _note_shape(self) -> None:
        shape = self._shape()
        if len(_parsed_shapes) >= SHAPES_MAX:
            _parsed_shapes.clear()
        if shape is not None:
            _parsed_shapes.add(shape)


def batch_of(driver: Driver, cursor: Any, text: Text, arguments: tuple[Any, ...]) -> Batch | None:
    """Returns None if this call of execute() needs a round trip of its own."""
    if len(text.statements) != 1 or not DATA_STATEMENT.match(text.statements[0]):
        return None
    if not arguments or not isinstance(arguments[0], str) or is_server_side(cursor):
        return None
    if _has_execute_of(cursor, "psycopg2.extensions", "cursor"):
        has_quoted_value = text.sql.count("%") != text.statements[0].count("%")
        is_safe = text.writes is Writes.NO and not has_quoted_value
        return PrefixedRead(driver, cursor, arguments) if is_safe else None
    if _has_execute_of(cursor, "psycopg", "Cursor"):
        is_free = private.psycopg_has_known_pipelines() and not driver.native.pgconn.pipeline_status
        # In a pipeline, the server would take that for a parameter.
        is_safe = is_free and "$" not in text.statements[0]
        return Pipeline(driver, cursor, arguments) if is_safe else None
    return None


def _has_execute_of(cursor: Any, module: str, name: str) -> bool:
    """A class with a method of its own, as for tracing, would see the difference."""
    kind = getattr(sys.modules.get(module), name, None)
    return kind is not None and getattr(type(cursor), "execute", None) is kind.execute


# Encloses a statement, and can add to its batch. It yields the SQL to send in its place, if any.
EncloseBatch = Callable[[Text, Batch | None], AbstractContextManager[str | None]]


class BatchingCursor(LentCursor):
    _driver: Driver
    _enclose_batch: EncloseBatch
    _batch: Batch | None = None  # of the last statement

    def __getattr__(self, name: str) -> Any:
        if name == "query" and self._batch is not None and self._batch.query is not None:
            return self._batch.query  # Django logs it
        return super().__getattr__(name)

    def _execute(self, method: str, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        is_usual = method == "execute" and not options
        batch = batch_of(self._driver, self._cursor, self._text, arguments) if is_usual else None
        vars(self).update(_batch=batch)
        if batch is None:
            return super()._execute(method, arguments, options)
        with self._enclose_batch(self._text, batch):  # such a statement has no substitute
            return batch.execute()


def lend_batching(cursor: Any, driver: Driver, enclose: EncloseBatch) -> LentCursor:
    lent = lend(cursor, lambda text: enclose(text, None), BatchingCursor)
    vars(lent).update(_driver=driver, _enclose_batch=enclose)
    return lent
