"""One thread per process that interrupts statements, because psycopg has no timeout for them."""

import _thread
import contextlib
import math
import os
import threading
import time
from collections.abc import Callable

from pg_idempotency._sql.countdown import Countdown

Alarm = Callable[[], None]  # it must not block


class Watchdog:
    """A statement that ends in time does not wake the thread, which ends when it finds no alarm."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """A forked process lacks the thread, and must not touch the connections of its parent."""
        self._changed = threading.Condition()
        self._alarms: dict[Alarm, Countdown] = {}
        self._wakes_at = math.inf  # while there is no thread

    def add(self, alarm: Alarm, seconds: float) -> None:
        countdown = Countdown(seconds)
        with self._changed:
            self._alarms[alarm] = countdown
            if countdown.due >= self._wakes_at:
                return
            has_thread, self._wakes_at = self._wakes_at < math.inf, countdown.due
            self._changed.notify()
        if not has_thread:
            self._start_thread()

    def remove(self, alarm: Alarm) -> None:
        """Afterwards the alarm is not running, and never will."""
        with self._changed:
            self._alarms.pop(alarm, None)

    def _start_thread(self) -> None:
        """Not a threading.Thread, because applications' tests join those or run them inline."""
        try:
            _thread.start_new_thread(self._run, ())
        except RuntimeError:  # Python is shutting down, and we may still have a key to close
            self._wakes_at = math.inf

    def _run(self) -> None:
        with self._changed:
            while self._wakes_at < math.inf:
                remaining = self._wakes_at - time.monotonic()
                if remaining > 0:
                    self._changed.wait(min(remaining, threading.TIMEOUT_MAX))
                else:
                    self._call_due_alarms()

    def _call_due_alarms(self) -> None:
        for alarm, countdown in self._alarms.copy().items():
            if countdown.due <= time.monotonic() and countdown.advance():
                del self._alarms[alarm]
                with contextlib.suppress(Exception):  # its connection has just been closed
                    alarm()
        self._wakes_at = min((one.due for one in self._alarms.values()), default=math.inf)


watchdog = Watchdog()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=watchdog.reset)
