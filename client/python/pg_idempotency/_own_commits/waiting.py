"""Decides whether a retry waits for an attempt of another process.

That attempt may have died in a crash, so its retries must not take all of our threads. A retry of a
request that runs in this process does not get here, because it waits in _exchange/turns.py.
"""

import json
import math
import threading
import time

from pg_idempotency._base.log import RequestLog
from pg_idempotency._own_commits import process_age
from pg_idempotency._store.store import Reply

IN_PROGRESS = "request_in_progress"
NOT_WAITING = (
    "sent request_in_progress without waiting, because the first request began before this process "
    "and may have died in a crash. If new processes start often, let clients retry that 409."
)


class SlowWait:
    """The one wait that a process allows for an attempt that is older than the wait limit."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._began = 0.0
        self._presumed_dead_before = -math.inf

    def try_begin(self, age: float) -> bool:
        """Takes the attempt's age in seconds. If it returns True, call end."""
        now = time.monotonic()
        may_be_alive = age <= min(process_age.seconds(), now - self._presumed_dead_before)
        if not (may_be_alive and self._lock.acquire(blocking=False)):
            return False
        self._began = now
        return True

    def end(self, in_vain: bool) -> None:
        """A crash ends many attempts, so after a wait in vain we give up on all earlier ones."""
        if in_vain:
            self._presumed_dead_before = self._began
        self._lock.release()


_slow_wait = SlowWait()


class Waiting:
    """The wait of one retry. Call close when the retry stops opening."""

    def __init__(self, log: RequestLog, takes_thread: bool) -> None:
        self._log = log
        self._takes_thread = takes_thread
        self._has_slow_wait = False

    def is_allowed_after(self, opened: Reply) -> bool:
        if opened.next == "wait":
            return self._may_wait_for_young_attempt(opened)
        return opened.problem_code == IN_PROGRESS and self._may_wait_for_slow_attempt(opened)

    def close(self, last: Reply | None) -> None:
        """Takes the last reply of idempotency_open, if there was one."""
        if self._has_slow_wait:
            _slow_wait.end(in_vain=last is not None and last.problem_code == IN_PROGRESS)

    def _may_wait_for_young_attempt(self, opened: Reply) -> bool:
        age = _seconds_in(opened, "running_ms")
        if self._takes_thread and age is not None and age > process_age.seconds():
            self._log.warn(NOT_WAITING)
            return False
        return True

    def _may_wait_for_slow_attempt(self, opened: Reply) -> bool:
        age = _seconds_in(opened, "age_ms")  # only in the first minute
        if age is None:
            return False
        if not self._takes_thread:
            return True
        self._has_slow_wait = self._has_slow_wait or _slow_wait.try_begin(age)
        return self._has_slow_wait


def _seconds_in(opened: Reply, member: str) -> float | None:
    milliseconds: int | None = json.loads(opened.body or b"{}").get(member)
    return None if milliseconds is None else milliseconds / 1000
