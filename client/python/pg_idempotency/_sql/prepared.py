"""Decides when to prepare our statements on a connection of psycopg, and keeps their names."""

import secrets
import weakref
from collections.abc import Callable, Sequence
from typing import Any

CALLS_BEFORE_PREPARING = 4  # two requests, so a connection for one request prepares nothing
# Somebody has sent DEALLOCATE ALL or DISCARD ALL, or an update has changed the type of a result.
UNUSABLE = ("26000", "0A000")
BACKEND_PID = "SELECT pg_catalog.pg_backend_pid()"

type Run = Callable[[str], Sequence[Sequence[Any]]]


class PreparedStatements:
    """Our prepared statements on one connection. A pooler changes sessions, so it gets none."""

    def __init__(self, backend_pid: int) -> None:
        """backend_pid is the one that the driver got at its login. A pooler makes up its own."""
        self._backend_pid = backend_pid
        self._is_direct: bool | None = None  # None until we have asked
        self._names: dict[str, str] = {}  # by SQL
        self._calls = 0
        self._calls_to_wait = CALLS_BEFORE_PREPARING

    def name_of(self, sql: str, run: Run) -> str | None:
        """Prepares a statement if it is time for that. Returns None if it is not prepared."""
        if name := self._names.get(sql):
            return name
        self._calls += 1
        if self._calls <= self._calls_to_wait:
            return None
        if self._is_direct is None:
            self._is_direct = run(BACKEND_PID)[0][0] == self._backend_pid
        if not self._is_direct:
            return None
        name = f"idempotency_{secrets.token_hex(8)}"
        run(f"PREPARE {name} AS {sql}")
        self._names[sql] = name
        return name

    def forget(self) -> None:
        """Waits longer each time, because a pool may reset the connection after each request."""
        self._names.clear()
        self._calls, self._calls_to_wait = 0, 4 * self._calls_to_wait


_by_connection: weakref.WeakKeyDictionary[Any, PreparedStatements] = weakref.WeakKeyDictionary()


def statements_of(native: Any, backend_pid: int) -> PreparedStatements:
    """They stay with the driver's connection, which a pool can hand from thread to thread."""
    return _by_connection.setdefault(native, PreparedStatements(backend_pid))
