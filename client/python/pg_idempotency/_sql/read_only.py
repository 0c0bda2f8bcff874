"""Limits how fast we replace read-only connections, because the new ones may be read-only too."""

import collections
import math
import threading
import time

from pg_idempotency._base.log import logger

READ_ONLY = "25006"
DISCARDS_PER_SECOND = 5
DISCARDED = "pg_idempotency discards a connection that is read-only, as after a failover."


class Discards:
    """The latest read-only connections that we have closed, for one database."""

    def __init__(self) -> None:
        self._moments = collections.deque([-math.inf] * DISCARDS_PER_SECOND, DISCARDS_PER_SECOND)
        self._lock = threading.Lock()

    @property
    def are_used_up(self) -> bool:
        return time.monotonic() - self._moments[0] < 1

    def try_one(self) -> bool:
        """Returns whether the caller may close its connection. If so, it counts and logs that."""
        with self._lock:
            if self.are_used_up:
                return False
            self._moments.append(time.monotonic())
        logger.warning(DISCARDED)
        return True
