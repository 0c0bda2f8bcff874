"""The transactions of a handler's sessions, as savepoints on the one connection of the request.

Savepoints are a stack, but sessions can take turns and end in any order. So each savepoint knows
its owner, and whether a rollback to it would undo the writes of another one.
"""
from __future__ import annotations

import dataclasses
import secrets
from typing import Callable

from pg_idempotency.failure import DatabaseFailure, Doomed
from pg_idempotency.locks import Run
from pg_idempotency.statements import Text

PREFIX = f"idempotency_{secrets.token_hex(4)}"  # no savepoint of a handler has such a name
IN_FAILED_TRANSACTION = "25P02"
ENDED = (
    "The transaction of the request ended while the handler ran. "
    "Do not call commit() or rollback() on the connection of the driver."
)


@dataclasses.dataclass(eq=False)
class Work:
    """One transaction of the handler. A nested one has a parent."""

    parent: Work | None = None
    has_failed: bool = False  # and was rolled back, so that another session could go on

    def is_part_of(self, other: Work | None) -> bool:
        return self is other or (self.parent is not None and self.parent.is_part_of(other))


@dataclasses.dataclass(eq=False)
class Savepoint:
    name: str
    owner: Work | None  # None after the owner has committed
    has_written: bool | None = False  # None if only the server knows
    has_writes_of_others: bool = False

    def add(self, writes: bool | None) -> None:
        if self.has_written is not True and writes is not False:
            self.has_written = writes


class Savepoints:
    """The stack of one request."""

    def __init__(self, run: Run, has_written: Callable[[int], bool]) -> None:
        """has_written asks the server about the savepoint at a depth of this stack."""
        self._run = run
        self._has_written = has_written
        self._stack: list[Savepoint] = []
        self._current: Work | None = None  # ran the latest statement
        self.has_lost_writes = False  # a rollback has undone the writes of another owner
        self.doom: Doomed | None = None

    def enter(self, work: Work) -> None:
        """Prepares the connection for a statement of a transaction."""
        if work is self._current:
            return
        try:
            self._switch_to(work)
        except Exception as error:
            failed = self._current
            is_aborted = DatabaseFailure(error).sqlstate == IN_FAILED_TRANSACTION
            if not is_aborted or failed is None or work.is_part_of(failed):
                raise
            # A statement of another session has failed, so that one can only roll back.
            self.roll_back(failed)
            failed.has_failed = True
            self._switch_to(work)
        self._current = work

    def note(self, writes: bool | None) -> None:
        """Notes whether a statement of the transaction that entered last writes."""
        top = self._stack[-1]
        if top.owner is self._current:
            top.add(writes)
        elif writes is not False:
            top.has_writes_of_others = True

    def note_before(self, text: Text) -> None:
        """Notes a statement before it runs. If it fails, it may have done a part of its work."""
        self.note(False if text.writes is False else None)
        if text.returns_to_savepoint and self._stack[-1].has_writes_of_others:
            self.has_lost_writes = True

    def has_writes_of(self, work: Work) -> bool:
        return any(savepoint.has_written for savepoint in self._owned_by(work))

    def commit(self, work: Work) -> None:
        """Raises the error of the server, and rolls back, if a statement had failed."""
        own = self._owned_by(work)
        for savepoint in own:
            savepoint.owner = work.parent
        try:
            if not self._release_finished() and work is self._current:
                self._run("SELECT 1")
        except Exception:
            for savepoint in own:
                savepoint.owner = work
            self.roll_back(work)
            raise
        if work is self._current:
            self._current = None

    def roll_back(self, work: Work) -> None:
        if not self._owned_by(work):
            return
        self.enter(work)
        first = self._stack.index(self._owned_by(work)[0])
        undone = self._stack[first:]
        del self._stack[first:]
        self._current = None
        for savepoint in undone:
            is_foreign = savepoint.owner is not work and savepoint.has_written is not False
            if is_foreign or savepoint.has_writes_of_others:
                self.has_lost_writes = True
        self._control(f"ROLLBACK TO SAVEPOINT {undone[0].name}")
        self._control(f"RELEASE SAVEPOINT {undone[0].name}")
        self._release_finished()

    def _owned_by(self, work: Work) -> list[Savepoint]:
        return [savepoint for savepoint in self._stack if savepoint.owner is work]

    def _switch_to(self, work: Work) -> None:
        # A session that has only read needs no savepoint, and so its rollback undoes nothing.
        while self._stack and not work.is_part_of(self._stack[-1].owner) and self._is_top_empty():
            self._release_top()
        if not self._owned_by(work):
            name = f"{PREFIX}_{len(self._stack) + 1}"
            self._run(f"SAVEPOINT {name}")
            self._stack.append(Savepoint(name, work))

    def _is_top_empty(self) -> bool:
        top = self._stack[-1]
        if top.has_written is None:
            top.has_written = self._has_written(len(self._stack))
        return not top.has_written and not top.has_writes_of_others

    def _release_finished(self) -> bool:
        """Releases the savepoints that nobody can return to. Returns whether there was one."""
        size = len(self._stack)
        while self._stack:
            top = self._stack[-1]
            below = self._stack[-2] if len(self._stack) > 1 else None
            if below is not None and below.owner is top.owner:
                self._release_top()
                below.add(top.has_written)
                below.has_writes_of_others |= top.has_writes_of_others
            elif top.owner is None:
                if below is not None and not self._is_top_empty():
                    below.has_writes_of_others = True
                self._release_top()
            else:
                break
        return len(self._stack) < size

    def _release_top(self) -> None:
        self._control(f"RELEASE SAVEPOINT {self._stack[-1].name}")
        self._stack.pop()

    def _control(self, sql: str) -> None:
        """If the savepoint is gone, nobody knows which writes are left."""
        try:
            self._run(sql)
        except Exception as error:
            if DatabaseFailure(error).sqlstate != IN_FAILED_TRANSACTION:
                self.doom = Doomed(ENDED)
            raise
