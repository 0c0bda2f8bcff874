"""Destroys a connection on which a statement of ours gets no reply, as after a silent failover.

The statement then fails as on any lost connection. Cancelling it would need a server that replies.
"""

from __future__ import annotations

import abc
import asyncio
import socket
from typing import Any

from pg_idempotency._sql.watchdog import watchdog

DEFAULT_TIMEOUT = 60.0  # seconds
SECONDS_TO_NOTICE = 0.1  # that asyncpg gets to report a terminated connection by itself


def checked_timeout(seconds: object, option: str = "database_timeout") -> float:
    if seconds is None:
        return DEFAULT_TIMEOUT
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)) or not seconds > 0:
        raise ValueError(f"{option} must be a positive number of seconds, not {seconds!r}.")
    return seconds


class Deadline(abc.ABC):
    """It runs from its construction until stop()."""

    seconds: float
    is_missed = False
    has_interrupted = False  # the caller's CancelledError is our own

    @abc.abstractmethod
    def stop(self) -> None:
        """Call this before anybody else can use the connection."""


class LibpqDeadline(Deadline):
    """For psycopg 2 and 3."""

    def __init__(self, native: Any, timeout: float, wait_for_key: float) -> None:
        self.seconds = timeout + wait_for_key
        self._native = native
        watchdog.add(self._destroy, self.seconds)

    def stop(self) -> None:
        watchdog.remove(self._destroy)

    def _destroy(self) -> None:
        """Another thread is inside of libpq, so we must not close the connection or its socket."""
        number = self._native.fileno()
        with socket.fromfd(number, socket.AF_INET, socket.SOCK_STREAM) as duplicate:
            if self._native.fileno() == number:  # or the number may belong to another socket by now
                self.is_missed = True
                duplicate.shutdown(socket.SHUT_RDWR)


class AsyncpgDeadline(Deadline):
    """Takes the place of command_timeout, which cuts off the wait for a key and destroys nothing.

    asyncpg has no public way to read that timeout, and SQLAlchemy cannot pass another one. If a
    later version lacks _config, both the driver's timeout and ours apply.
    """

    def __init__(self, native: Any, timeout: float, wait_for_key: float) -> None:
        self._native = native
        self._config: Any = getattr(native, "_config", None)
        command_timeout = getattr(self._config, "command_timeout", None)
        self.seconds = command_timeout or timeout
        self._loop = asyncio.get_event_loop()
        self._task = asyncio.current_task(self._loop)
        self._timer = self._loop.call_later(self.seconds, self._expire, wait_for_key)
        self._replaces_config = bool(command_timeout) and hasattr(self._config, "_replace")
        if self._replaces_config:
            native._config = native._config._replace(command_timeout=None)

    def stop(self) -> None:
        self._timer.cancel()
        if self._replaces_config:
            self._native._config = self._config
        uncancel = getattr(self._task, "uncancel", None)  # since Python 3.11
        if self.has_interrupted and uncancel is not None:
            self.has_interrupted = uncancel() == 0  # or somebody else has cancelled the task too

    def _expire(self, wait_for_key: float) -> None:
        # BEGIN cannot wait for a key, so a connection that died in its pool gets no further time.
        if wait_for_key and not self._native.is_closed() and self._native.is_in_transaction():
            self.seconds += wait_for_key
            self._timer = self._loop.call_later(wait_for_key, self._expire, 0)
            return
        self.is_missed = True
        self._timer = self._loop.call_later(SECONDS_TO_NOTICE, self._interrupt)
        self._native.terminate()

    def _interrupt(self) -> None:
        """After a timeout of the handler, older versions wait for its cancellation forever."""
        self.has_interrupted = self._task is not None and self._task.cancel()
