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
        self._running: dict[Hashable, Future[None]] = {}

    def try_turn(self, identity: Hashable) -> bool:
        """If it returns True, call end_turn."""
        return self._take_or_find(identity) is None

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
            turn = self._running.pop(identity)
        turn.set_result(None)

    def _take_or_find(self, identity: Hashable) -> Future[None] | None:
        with self._lock:
            running = self._running.get(identity)
            if running is None:
                self._running[identity] = Future()
            return running
