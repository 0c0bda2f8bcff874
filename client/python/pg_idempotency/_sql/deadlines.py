"""Destroys a connection on which a statement of ours gets no reply, as after a silent failover.

The statement then fails as on any lost connection. Cancelling it would need a server that replies,
and would let a commit succeed without its synchronous standby.
"""

import abc
import asyncio
import math
import socket
import time
from typing import Any, NamedTuple

from pg_idempotency._sql.countdown import Countdown
from pg_idempotency._sql.watchdog import watchdog


class Timeout(NamedTuple):
    """The option database_timeout."""

    seconds: float
    is_explicit: bool


DEFAULT_TIMEOUT = Timeout(60.0, is_explicit=False)
SECONDS_TO_NOTICE = 0.1  # that asyncpg gets to report a terminated connection by itself


def checked_timeout(seconds: object, option: str = "database_timeout") -> Timeout:
    if seconds is None:
        return DEFAULT_TIMEOUT
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)) or not seconds > 0:
        raise ValueError(f"{option} must be a positive number of seconds, not {seconds!r}.")
    return Timeout(seconds, is_explicit=True)


def command_timeout_of(native: Any) -> float | None:
    """Only a connection of asyncpg can have one."""
    return getattr(getattr(native, "_config", None), "command_timeout", None)


def shut_down_socket(native: Any) -> None:
    """Another thread may be inside of libpq, so we must not close the connection or its socket."""
    number = native.fileno()
    with socket.fromfd(number, socket.AF_INET, socket.SOCK_STREAM) as duplicate:
        if native.fileno() == number:  # or the number may belong to another socket by now
            duplicate.shutdown(socket.SHUT_RDWR)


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
        self.is_missed = True
        shut_down_socket(self._native)


class AsyncpgDeadline(Deadline):
    """Takes the place of command_timeout, which cuts off the wait for a key and destroys nothing.

    asyncpg has no public way to read that timeout, and SQLAlchemy cannot pass another one. If a
    later version lacks _config, both the driver's timeout and ours apply.
    """

    def __init__(self, native: Any, timeout: float, wait_for_key: float) -> None:
        self._native = native
        self._config: Any = getattr(native, "_config", None)
        command_timeout = command_timeout_of(native)
        self.seconds = command_timeout or timeout
        self._loop = asyncio.get_event_loop()
        self._task = asyncio.current_task(self._loop)
        self._wait_for(Countdown(self.seconds), wait_for_key)
        self._replaces_config = bool(command_timeout) and hasattr(self._config, "_replace")
        if self._replaces_config:
            native._config = native._config._replace(command_timeout=None)

    def stop(self) -> None:
        self._timer.cancel()
        if self._replaces_config:
            self._native._config = self._config
        if self.has_interrupted and self._task is not None:
            # Somebody else may have cancelled the task too.
            self.has_interrupted = self._task.uncancel() == 0

    def _wait_for(self, countdown: Countdown, wait_for_key: float) -> None:
        remaining = countdown.due - time.monotonic()
        self._timer = self._loop.call_later(remaining, self._expire, countdown, wait_for_key)

    def _expire(self, countdown: Countdown, wait_for_key: float) -> None:
        if not countdown.advance():
            self._wait_for(countdown, wait_for_key)
            return
        # BEGIN cannot wait for a key, so a connection that died in its pool gets no further time.
        if wait_for_key and not self._native.is_closed() and self._native.is_in_transaction():
            self.seconds += wait_for_key
            if wait_for_key < math.inf:
                self._wait_for(Countdown(wait_for_key), 0)
            return
        self.is_missed = True
        self._timer = self._loop.call_later(SECONDS_TO_NOTICE, self._interrupt)
        self._native.terminate()

    def _interrupt(self) -> None:
        """After a timeout of the handler, older versions wait for its cancellation forever."""
        self.has_interrupted = self._task is not None and self._task.cancel()
