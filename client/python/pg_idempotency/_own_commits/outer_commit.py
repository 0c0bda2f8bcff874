"""Follows the transactions that a handler leaves open, until the application ends them.

Outer middleware commits only once it has the response, and that commit can fail. So the mark goes
into that commit, and a success is stored afterwards. The adapters tell us of the commit, because it
happens outside of the handler's context variables.

A transaction can also end without any try to commit it. That is a failure only if the application
replaces the response too, because a replay has to say what the client was told.
"""

import abc
import contextlib
import enum
import threading
from collections.abc import Callable, Iterator

from pg_idempotency._base import final_status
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


class Ending(enum.Enum):
    COMMITTED = enum.auto()
    DISCARDED = enum.auto()  # by a rollback or a close, without a try to commit
    FAILED = enum.auto()  # its commit has failed


# It learns whether the handler's response stands, and whether it may wait for the database.
type Callback = Callable[[bool, bool], None]


class OuterCommit:
    """The open work of one request. It has ended when each of its parts has, or one has failed."""

    def __init__(self, watcher: Watcher) -> None:
        self.watcher = watcher
        self.final_status = final_status.current()
        self.has_work = False
        self._lock = threading.RLock()  # the garbage collector can end a part at any time
        self._open_parts = 0
        self._endings: set[Ending] = set()
        self._is_status_kept: bool | None = None  # None until the application has sent its status
        self._callback: Callback | None = None

    def add_part(self) -> None:
        """Call end_part() for each call of this method."""
        with self._lock:
            self.has_work = True
            self._open_parts += 1

    def end_part(self, ending: Ending, can_wait: bool = True) -> None:
        if ending is Ending.DISCARDED and not self.final_status.is_running:
            ending = Ending.FAILED  # code around the application can replace the response unseen
        with self._lock:
            self._open_parts -= 1
            self._endings.add(ending)
        self._call_if_decided(can_wait)

    def when_ended(self, status: int, callback: Callback, at_most_seconds: float) -> None:
        """status is that of the handler. The callback is never called if nobody ends the work."""

        def compare(sent: int) -> None:
            # Middleware can also turn a redirect into a 2xx, which is true of a committed write.
            confirms_write = 200 <= sent < 300 and self.watcher.has_marked
            self._is_status_kept = sent == status or confirms_write
            self._call_if_decided(can_wait=True)

        watchdog.add(self._give_up, at_most_seconds)
        self._callback = callback
        self.final_status.listen(compare)
        self._call_if_decided(can_wait=True)

    def _call_if_decided(self, can_wait: bool) -> None:
        with self._lock:
            callback, stands = self._callback, self._response_stands()
            if callback is None or stands is None:
                return
            self._callback = None
        watchdog.remove(self._give_up)
        callback(stands, can_wait)

    def _response_stands(self) -> bool | None:
        """Returns None while that is open."""
        is_status_right = self._is_status_kept if Ending.DISCARDED in self._endings else True
        if Ending.FAILED in self._endings or is_status_right is False:
            return False
        return None if self._open_parts > 0 else is_status_right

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
        ending = Ending.FAILED
        try:
            can_commit = not (self._mark_if_ended_unseen() or self._driver.has_failed())
            carried = (current_watcher() or self._waiting[0].watcher) if can_carry_mark else None
            for outer in self._waiting:
                if can_commit and outer.watcher is not carried:
                    outer.watcher.mark_first()
            with watched_by(carried or current_watcher()):
                yield
            if can_commit:
                ending = Ending.COMMITTED
        finally:
            for outer in self._waiting:
                outer.end_part(ending)

    def note_rollback(self) -> None:
        """Call this before the rollback, or before the connection closes."""
        self._mark_if_ended_unseen()
        for outer in self._waiting:  # the caller can be the garbage collector
            outer.end_part(Ending.DISCARDED, can_wait=False)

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
