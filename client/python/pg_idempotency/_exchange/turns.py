"""The queue in which a retry waits while a request with the same key runs in this process.

A retry that waits here needs no database connection. To have the turn means to be first in line.
"""

import threading
import time
from collections.abc import Hashable
from concurrent.futures import Future

from pg_idempotency._exchange.runner import Runner


class Turns:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        # By the identity of a running request: its end, once a retry waits for that.
        self._running: dict[Hashable, Future[None] | None] = {}

    def try_turn(self, identity: Hashable) -> bool:
        """If it returns True, call end_turn."""
        with self._lock:
            is_free = identity not in self._running
            self._running.setdefault(identity, None)
        return is_free

    async def wait_for_turn(self, identity: Hashable, runner: Runner, seconds: float) -> bool:
        """If it returns True, call end_turn."""
        deadline = time.monotonic() + seconds
        while (running := self._take_or_find(identity)) is not None:
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                return False
            await runner.wait_for(running, remaining)
        return True

    def end_turn(self, identity: Hashable) -> None:
        with self._lock:
            end = self._running.pop(identity)
        if end is not None:
            end.set_result(None)

    def _take_or_find(self, identity: Hashable) -> Future[None] | None:
        """Returns the end of the running request, or None if it has taken the turn."""
        with self._lock:
            end = (self._running[identity] or Future()) if identity in self._running else None
            self._running[identity] = end
        return end
