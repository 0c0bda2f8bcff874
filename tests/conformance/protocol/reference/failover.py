"""Gets rid of connections to a server that has gone silent or read-only."""
import collections
import contextlib
import logging
import os
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

import psycopg

DEFAULT_TIMEOUT = 60
DISCARDS_PER_SECOND = 5


class Guard:
    """Watches the statements of the library, and none of the handler."""

    def __init__(self, timeout: float | None) -> None:
        self._timeout = timeout or DEFAULT_TIMEOUT
        self._limits_commits = timeout is not None
        self._discarded_at = collections.deque([-1.0] * DISCARDS_PER_SECOND, DISCARDS_PER_SECOND)

    @contextlib.contextmanager
    def deadline(
        self, connection: psycopg.Connection[Any], may_wait: float = 0, commits: bool = False
    ) -> Iterator[None]:
        """After the deadline, the statement fails as it would on any lost connection."""
        if commits and not self._limits_commits:  # it may be waiting for a standby
            yield
            return
        with socket.socket(fileno=os.dup(connection.fileno())) as wire:
            timer = threading.Timer(self._timeout + may_wait, _destroy, [wire])
            timer.start()
            try:
                yield
            finally:
                timer.cancel()
                timer.join()

    @contextlib.contextmanager
    def discarding_read_only(self, connection: psycopg.Connection[Any]) -> Iterator[None]:
        try:
            yield
        except psycopg.errors.ReadOnlySqlTransaction as error:
            if time.monotonic() - self._discarded_at[0] < 1:
                raise
            self._discarded_at.append(time.monotonic())
            logging.warning("discarding a connection, because its server is read-only")
            connection.close()
            raise psycopg.OperationalError("the connection was discarded") from error


def _destroy(wire: socket.socket) -> None:
    logging.warning("PostgreSQL did not reply in time")
    with contextlib.suppress(OSError):
        wire.shutdown(socket.SHUT_RDWR)
