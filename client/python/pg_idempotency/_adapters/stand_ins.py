"""A lent connection that the helpers of psycopg 2 and 3 accept in place of their own.

With the real one, a handler could commit the request, and we would not see its statements.
"""

from __future__ import annotations

import contextlib
import functools
import sys
from typing import Any, Iterator

from pg_idempotency._adapters.lent import LentConnection
from pg_idempotency._transaction.sql_text import Text

# Statements with the effect that a block of psycopg 3 has on the savepoints.
BLOCK_BEGINS = Text("SAVEPOINT block_of_the_driver")
BLOCK_SUCCEEDS = Text("RELEASE block_of_the_driver")
BLOCK_FAILS = Text("ROLLBACK TO block_of_the_driver; RELEASE block_of_the_driver")


def stand_in_for(dbapi: Any) -> type[LentConnection]:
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
        if self._own is None and not self._transaction.is_lent():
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
        with self._statement(BLOCK_BEGINS, has_cursor=False):
            entered = block.__enter__()
        try:
            yield entered
        except BaseException:
            with self._statement(BLOCK_FAILS, has_cursor=False):
                is_handled = block.__exit__(*sys.exc_info())
            if not is_handled:
                raise
        else:
            end = BLOCK_FAILS if force_rollback else BLOCK_SUCCEEDS
            with self._statement(end, has_cursor=False):
                block.__exit__(None, None, None)


@functools.lru_cache(maxsize=None)
def _for_psycopg2(cursor: Any) -> type[LentConnection]:
    """Its functions in C take a connection or a cursor. Only a cursor can be made without I/O."""
    hidden = {name for name in vars(cursor) if not name.startswith("__")}
    hidden -= {"connection", *dir(LentConnection)}

    class Psycopg2Connection(LentConnection, cursor):  # type: ignore[misc]
        def __init__(self, *arguments: Any) -> None:
            LentConnection.__init__(self, *arguments)
            cursor.__init__(self, self.native)
            # So register_type() changes the types of the real connection.
            self.string_types = self.native.string_types

        def __getattribute__(self, name: str) -> Any:
            if name in hidden:
                return self.__getattr__(name)
            return object.__getattribute__(self, name)

        def __enter__(self) -> LentConnection:
            return self

        def __exit__(self, kind: object, *_: object) -> None:
            if kind is None:
                self.commit()
            else:
                self.rollback()

    return Psycopg2Connection
