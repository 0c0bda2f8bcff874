"""Follows the transactions that a handler leaves open, until the application ends them.

Outer middleware commits only once it has the response, and that commit can fail. So the mark goes
into that commit, and a success is stored afterwards. The adapters tell us of the commit, because it
happens outside of the handler's context variables.
"""

import abc
import contextlib
import threading
from collections.abc import Callable, Iterator

from pg_idempotency._own_commits.connections import Connections
from pg_idempotency._own_commits.watcher import Watcher, current_watcher, watched_by
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import Text
from pg_idempotency._sql.watchdog import watchdog


class FollowedConnections(Connections):
    """Connections whose transactions we can follow beyond the handler's response."""

    @abc.abstractmethod
    def follow_open_work(self, outer: OuterCommit, has_written: Callable[[Driver], bool]) -> None:
        """Adds the handler's uncommitted work to outer. has_written() judges each connection."""


class OuterCommit:
    """The open work of one request. It has committed when each of its parts has."""

    def __init__(self, watcher: Watcher) -> None:
        self.watcher = watcher
        self.has_work = False
        self._lock = threading.Lock()
        self._open_parts = 1  # until when_ended() is called, so that no thread can end us earlier
        self._has_failed = False
        self._callback: Callable[[bool], None] | None = None

    def add_part(self) -> None:
        """Call end_part() for each call of this method."""
        with self._lock:
            self.has_work = True
            self._open_parts += 1

    def end_part(self, is_committed: bool) -> None:
        with self._lock:
            self._open_parts -= 1
            self._has_failed |= not is_committed
            if self._callback is None or (self._open_parts > 0 and not self._has_failed):
                return
            callback, self._callback, has_failed = self._callback, None, self._has_failed
        watchdog.remove(self._give_up)
        callback(not has_failed)

    def when_ended(self, callback: Callable[[bool], None], at_most_seconds: float) -> None:
        """The callback learns whether all has committed. It is never called if nobody ends it."""
        self._callback = callback
        watchdog.add(self._give_up, at_most_seconds)
        self.end_part(is_committed=True)

    def _give_up(self) -> None:
        """The callback refers to the request, which may be all that keeps a connection in use."""
        self._callback = None


class OpenTransaction:
    """A transaction on one connection, with the requests that wait for it. It ends only once."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._has_begun = not driver.has_left_transaction
        self._waiting: list[OuterCommit] = []

    def add(self, outer: OuterCommit) -> None:
        if outer not in self._waiting:
            self._waiting.append(outer)
            outer.add_part()
            outer.watcher.note_end(self._driver)  # its writes are our concern from here on

    @contextlib.contextmanager
    def committing(self, can_carry_mark: bool = True) -> Iterator[None]:
        """Encloses the adapter's commit. That carries at most one mark, so the others go first."""
        is_committed = False
        try:
            can_commit = not (self._mark_if_ended_unseen() or self._driver.has_failed())
            carried = (current_watcher() or self._waiting[0].watcher) if can_carry_mark else None
            for outer in self._waiting:
                if can_commit and outer.watcher is not carried:
                    outer.watcher.mark_first()
            with watched_by(carried or current_watcher()):
                yield
            is_committed = can_commit
        finally:
            self._end(is_committed)

    def note_rollback(self) -> None:
        """Call this before the rollback, or before the connection closes."""
        self._mark_if_ended_unseen()
        self._end(is_committed=False)

    @contextlib.contextmanager
    def ending_with(self, text: Text) -> Iterator[None]:
        """Encloses a statement that ends the transaction."""
        if any(statement.startswith(("COMMIT", "END")) for statement in text.statements):
            with self.committing(can_carry_mark=False):
                yield
        else:
            self.note_rollback()
            yield

    def _mark_if_ended_unseen(self) -> bool:
        """Somebody may have committed on the driver's connection, so then no retry may run."""
        driver = self._driver
        if not self._has_begun or driver.is_closed or not driver.has_left_transaction:
            return False
        for outer in self._waiting:
            with contextlib.suppress(Exception):  # the application's rollback must not fail
                outer.watcher.mark_first()
        return True

    def _end(self, is_committed: bool) -> None:
        for outer in self._waiting:
            outer.end_part(is_committed)
