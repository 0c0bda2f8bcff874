"""Makes the parallel statements of one handler wait for the one connection of its request.

The waiting only makes it rare that a rollback undoes another transaction's writes, after which the
request cannot commit. savepoints.py notices such a loss in any order of statements.
"""

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import Any

from sqlalchemy.util import await_only

from pg_idempotency._transaction.event_loops import is_on_event_loop, running_task
from pg_idempotency._transaction.savepoints import Work

# Seconds without any statement. After them, we assume that two tasks wait for each other.
PATIENCE = 1
PATIENCE_AT_END = 10

# The transactions of this task, and of those that started it. They may be waiting for this task.
_around: contextvars.ContextVar[tuple[Work, ...]] = contextvars.ContextVar("works", default=())


class Scheduler:
    """For an engine that is not asynchronous. A thread has the connection for a statement."""

    def __init__(self) -> None:
        self.mutex: AbstractContextManager[object] = threading.RLock()
        self._has_ended = threading.Event()

    def wait_for_connection(self, work: Work) -> None:
        """Call this before each statement."""

    def note_end(self, work: Work) -> None:
        """Call this after a commit or a rollback."""

    def has_open_work(self) -> bool:
        """Whether the caller belongs to work that drain() waits for."""
        return False

    def drain(self, handler: asyncio.Task[Any] | None, is_error: bool) -> bool:
        """Waits for the work that has begun in other tasks. Returns False if it does not end."""
        return True

    def wait_for_request(self) -> None:
        """Work that begins after the response waits for the commit."""
        if not is_on_event_loop():  # the commit needs the event loop
            self._has_ended.wait()

    def end_request(self) -> None:
        self._has_ended.set()


class TaskScheduler(Scheduler):
    """For an asynchronous engine. A transaction that has written keeps others waiting."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = self.mutex = TaskLock(self._note_change)
        self._tasks: dict[Work, asyncio.Task[Any]] = {}  # of each open transaction
        self._waiting: list[Work] = []
        self._changed = asyncio.Event()

    def wait_for_connection(self, work: Work) -> None:
        task = running_task()
        if task is not None and self._tasks.get(work) is not task:
            self._tasks[work] = task
            task.add_done_callback(lambda _: self._note_change())
        around = {work, *(other for other in _around.get() if other in self._tasks)}

        def blockers() -> list[Work]:
            return [other for other in self._holders() if other not in around]

        self._waiting.append(work)
        try:
            self._wait_until(lambda: not blockers(), PATIENCE)
        finally:
            self._waiting.remove(work)
        _around.set((*around, *blockers()))

    def note_end(self, work: Work) -> None:
        self._tasks.pop(work, None)
        self._note_change()

    def has_open_work(self) -> bool:
        return any(work in self._tasks for work in _around.get())

    def drain(self, handler: asyncio.Task[Any] | None, is_error: bool) -> bool:
        def have_ended(works: Iterable[Work]) -> bool:
            tasks = (self._tasks[work] for work in works)
            is_busy = any(task is not handler and not task.done() for task in tasks)
            return not (is_busy or self._waiting or self._lock.is_held)

        if self._wait_until(lambda: have_ended(self._tasks), PATIENCE) or is_error:
            return True
        # A task that has only read goes on later, on a connection of its own.
        return self._wait_until(lambda: have_ended(self._holders()), PATIENCE_AT_END)

    def wait_for_request(self) -> None:
        while not self._has_ended.is_set():
            await_only(self._changed.wait())

    def end_request(self) -> None:
        super().end_request()
        self._note_change()

    def _holders(self) -> list[Work]:
        tasks = self._tasks.items()
        return [work for work, task in tasks if work.may_write and not task.done()]

    def _note_change(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def _wait_until(self, has_happened: Callable[[], bool], patience: float) -> bool:
        while not has_happened():
            changed = self._changed
            with contextlib.suppress(asyncio.TimeoutError):
                await_only(asyncio.wait_for(changed.wait(), patience))
            if not changed.is_set() and not self._lock.is_held:
                return False
        return True


class TaskLock:
    """A reentrant lock for code that runs in the greenlets of SQLAlchemy."""

    def __init__(self, on_release: Callable[[], None]) -> None:
        self._lock = asyncio.Lock()
        self._on_release = on_release
        self._task: asyncio.Task[Any] | None = None
        self._depth = 0
        self._claims = 0

    @property
    def is_held(self) -> bool:
        """Also between one holder and the next."""
        return self._claims > 0

    def __enter__(self) -> None:
        self._claims += 1
        if self._task is not asyncio.current_task():
            try:
                await_only(self._lock.acquire())
            except BaseException:
                self._claims -= 1
                raise
            self._task = asyncio.current_task()
        self._depth += 1

    def __exit__(self, *_: object) -> None:
        self._claims -= 1
        self._depth -= 1
        if self._depth == 0:
            self._task = None
            self._lock.release()
            self._on_release()
