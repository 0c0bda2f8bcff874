"""Keeps the functions that a handler passes to on_commit(), until they are run or dropped."""

import collections
import functools
import threading
from collections.abc import Callable, Iterator, Sequence

from pg_idempotency._base.log import RequestLog
from pg_idempotency._exchange.runner import Runner
from pg_idempotency._transaction.transaction import Hook


class Hooks:
    """The hooks of one run of a handler or a step. Any thread can add one, at any time.

    A hook that comes late shares the fate of the others: it runs at once if they have run, and
    never if they were dropped. If an attempt fails, it is enough that nobody calls run().
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting: collections.deque[Hook] = collections.deque()
        self._take_late_hook: Callable[[Hook], None] | None = None  # None while hooks wait here
        self._holds = 0

    @property
    def is_empty(self) -> bool:
        return not self._waiting

    def add(self, hook: Hook) -> None:
        with self._lock:
            take_late_hook = self._take_late_hook
            if take_late_hook is None:
                self._waiting.append(hook)
                return
        take_late_hook(hook)

    def put_first(self, hooks: Sequence[Hook]) -> None:
        """Adds the ORM's hooks. Call it before run()."""
        with self._lock:
            if self._take_late_hook is None:
                self._waiting.extendleft(reversed(hooks))

    def hold(self) -> None:
        """A commit is still to come, so run() does nothing until release() is called."""
        with self._lock:
            self._holds += 1

    def release(self) -> None:
        with self._lock:
            self._holds -= 1

    def drop(self) -> None:
        with self._lock:
            self._waiting.clear()
            self._take_late_hook = lambda hook: None

    def move_to(self, other: Hooks) -> None:
        """Makes these hooks, and the late ones, wait for the commit that the others wait for."""
        for hook in self._take_all(afterwards=other.add):
            other.add(hook)

    async def run(self, runner: Runner, log: RequestLog) -> None:
        """Calls each hook once, also those that a hook adds. Errors only go into the log."""
        if self._holds:
            return
        report = functools.partial(log.error, "a function of on_commit() failed")
        start_at_once = functools.partial(runner.start_late_hook, report=report)
        for hook in self._take_all(afterwards=start_at_once):
            try:
                await runner.call_hook(hook)
            except Exception as error:  # the request has succeeded
                report(error)

    def _take_all(self, afterwards: Callable[[Hook], None]) -> Iterator[Hook]:
        """Yields the waiting hooks. Once none is left, late hooks go to afterwards()."""
        while True:
            with self._lock:
                if not self._waiting:
                    self._take_late_hook = self._take_late_hook or afterwards
                    return
                hook = self._waiting.popleft()
            yield hook
