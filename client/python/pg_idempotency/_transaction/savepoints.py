"""The transactions of a handler, as savepoints on the one connection of the request.

Savepoints are a stack, but the handler's transactions can alternate and end in any order. So each
savepoint knows which transaction owns it, and whether a rollback to it would undo the writes of
another transaction. A commit by the handler sends nothing: we release its savepoint when we set the
next savepoint.
"""

import dataclasses

from pg_idempotency._sql.driver import Driver, Run
from pg_idempotency._sql.sql_text import SavepointCommand, Text, Writes, either_writes
from pg_idempotency._transaction.batch import Batch

# A savepoint gets a transaction id with its first write, and so does each level around it. A row
# lock has that effect too, but it does not lock its table for writing.
WRITE_LOCKS = """
SELECT count(*) FILTER (WHERE locktype = 'transactionid'),
       count(*) FILTER (WHERE mode NOT IN ('AccessShareLock', 'RowShareLock')
                          AND relkind IN ('r', 'p', 'm')
                          AND NOT starts_with(relname, 'idempotency_keys'))
FROM pg_locks
LEFT JOIN pg_class ON pg_class.oid = relation
WHERE pid = pg_backend_pid()"""
WRITE_LOCKS_AND_CITUS = f"""
SELECT *, to_regclass('pg_catalog.pg_dist_object') IS NOT NULL FROM ({WRITE_LOCKS}) AS locks"""


@dataclasses.dataclass(eq=False)
class Work:
    """One transaction of the handler."""

    writes: Writes = Writes.NO
    has_failed: bool = False  # so it can only roll back
    must_commit: bool = False  # another one has released its savepoint
    is_read_only: bool = False  # perhaps, after SET TRANSACTION
    uses_driver: bool = False  # so we do not see all of its statements

    @property
    def may_write(self) -> bool:
        return self.writes is not Writes.NO


@dataclasses.dataclass(eq=False)
class Savepoint:
    name: str
    owner: Work | None  # None after the owner has ended
    is_ours: bool = True  # or else the handler has set it
    writes: Writes = Writes.NO  # of its owner
    has_writes_of_others: bool = False

    def holds_work_of_others(self, work: Work) -> bool:
        is_in_use_by_handler = not self.is_ours and self.owner is not None
        is_needed = self.writes is not Writes.NO or is_in_use_by_handler
        return self.has_writes_of_others or (self.owner is not work and is_needed)


class Savepoints:
    """Mirrors the server's stack. The first savepoint encloses the whole handler."""

    def __init__(self, driver: Driver, prefix: str) -> None:
        """No savepoint of the handler may have a name with this prefix."""
        self._driver = driver
        self._prefix = prefix
        self._stack: list[Savepoint] = []
        self._unsent: list[str] = []
        self._aborted_by: Work | None = None  # the server accepts nothing but a rollback
        self.has_begun = False
        self.has_lost_writes = False  # a rollback has undone the work of another owner
        self._push(None)

    @property
    def is_aborted(self) -> bool:
        return self._aborted_by is not None

    def enter(self, work: Work | None, batch: Batch | None = None) -> None:
        """Prepares the connection for a statement. With None it gets no savepoint of its own.

        With its batch, the caller must send nothing else before that statement.
        """
        if work is not None and work is self._aborted_by:
            return
        self._make_room_for(work)
        if work is None or self._stack[-1].owner is work:
            self._send()
        else:
            self._push(work)
            self._send(batch)

    def note_writes(self, writes: Writes) -> None:
        top = self._stack[-1]
        top.writes = either_writes(top.writes, writes)

    def note_success(self, work: Work, text: Text) -> None:
        for command in text.savepoint_commands:
            self.note_writes(text.writes)
            self._follow(work, command)
        self.note_writes(text.writes)
        if text.starts_with_rollback_to:
            work.has_failed, self._aborted_by = False, None

    def note_failure(self, work: Work, text: Text | None) -> None:
        """The server has aborted the transaction. A part of the text may have run."""
        work.has_failed, self._aborted_by = True, work
        commands = text.savepoint_commands if text else []
        if any(command.verb != "SAVEPOINT" for command in commands):
            self.has_lost_writes |= self._has_work_of_others(work, self._first_of(work))

    def has(self, work: Work) -> bool:
        return self._first_of(work) < len(self._stack)

    def is_innermost(self, work: Work) -> bool:
        return self._stack[-1].owner is work

    def writes_of(self, work: Work) -> Writes:
        writes = Writes.NO
        for savepoint in self._stack:
            if savepoint.owner is work:
                writes = either_writes(writes, savepoint.writes)
        return writes

    def commit(self, work: Work) -> None:
        for savepoint in self._stack:
            if savepoint.owner is work:
                savepoint.owner = None

    def roll_back(self, work: Work) -> None:
        self.has_lost_writes |= work.must_commit
        if not self.has(work):
            return
        if work is not self._aborted_by:
            self._make_room_for(work)
        first = self._first_to_undo(work)
        if first < len(self._stack):
            self.has_lost_writes |= self._has_work_of_others(work, first)
            name = self._stack[first].name
            self._unsent += [f"ROLLBACK TO SAVEPOINT {name}", f"RELEASE SAVEPOINT {name}"]
            del self._stack[first:]
        self._aborted_by = None
        self.commit(work)
        self._send()

    def roll_back_all(self) -> None:
        if self.has_begun:
            self._unsent = [f"ROLLBACK TO SAVEPOINT {self._stack[0].name}"]
            self._send()
        del self._stack[1:]
        self._aborted_by = None

    def release_all(self) -> None:
        self._unsent.append(f"RELEASE SAVEPOINT {self._stack[0].name}")
        self._send()

    def has_written(self, index: int = 0, in_doubt: bool = False) -> bool:
        """Asks the server about a savepoint and those inside of it."""
        self._send()
        return self._driver.is_postgresql and has_written(self._driver.rows, index + 1, in_doubt)

    def has_written_in(self, work: Work) -> bool:
        """Like writes_of(), but it asks the server if the statements do not tell."""
        writes = self.writes_of(work)
        if writes is Writes.NO:
            return False
        if writes is Writes.YES and not work.uses_driver:  # with the driver, we only assume it
            return True
        if self._driver.has_failed():
            return False
        return self.has_written(self._first_of(work), in_doubt=work.uses_driver)

    def _push(self, work: Work | None) -> None:
        name = f"{self._prefix}_{len(self._stack)}"
        if f"RELEASE SAVEPOINT {name}" in self._unsent:  # a rollback must not find the old one
            name += "_next"
        owners = (savepoint.owner for savepoint in self._stack)
        is_exposed = any(owner and owner is not work and owner.uses_driver for owner in owners)
        self._stack.append(Savepoint(name, work, has_writes_of_others=is_exposed))
        self._unsent.append(f"SAVEPOINT {name}")

    def _send(self, batch: Batch | None = None) -> None:
        statements, self._unsent = self._unsent, []
        self.has_begun = True
        if batch is None:
            self._driver.run(statements)
        else:
            batch.put_before(statements)

    def _make_room_for(self, work: Work | None) -> None:
        if self._aborted_by is not None:
            self._recover()
        while len(self._stack) > 1 and self._can_release_top(work):
            top = self._stack[-1]
            if top.is_ours:  # one of the handler ends with ours below it
                self._unsent.append(f"RELEASE SAVEPOINT {top.name}")
            self._merge_top()

    def _recover(self) -> None:
        """Lets others go on. The failed transaction could not have kept more than this leaves."""
        top = self._stack[-1]
        quoted = top.name.replace('"', '""')
        self._unsent.append(f'ROLLBACK TO SAVEPOINT "{quoted}"')
        self.has_lost_writes |= top.has_writes_of_others
        top.writes = Writes.NO if top.is_ours else Writes.MAYBE
        self._aborted_by = None

    def _can_release_top(self, work: Work | None) -> bool:
        top = self._stack[-1]
        if top.owner is not None and (top.owner is work or not top.is_ours):
            return False
        is_beside_open_work = any(savepoint.owner for savepoint in self._stack)
        if top.writes is Writes.MAYBE and is_beside_open_work:
            may_have_written = self.has_written(len(self._stack) - 1, in_doubt=True)
            top.writes = Writes.YES if may_have_written else Writes.NO
        # A session that has only read needs no savepoint, and so its rollback undoes nothing.
        return top.owner is None or top.writes is not Writes.YES

    def _merge_top(self) -> None:
        top = self._stack.pop()
        below = self._stack[-1]
        below.has_writes_of_others |= top.has_writes_of_others
        if below.owner is top.owner:
            below.writes = either_writes(below.writes, top.writes)
        elif top.writes is not Writes.NO:
            below.has_writes_of_others = True

    def _first_of(self, work: Work) -> int:
        """The index of its first savepoint, or the size of the stack."""
        owned = (index for index, savepoint in enumerate(self._stack) if savepoint.owner is work)
        return next(owned, len(self._stack))

    def _first_to_undo(self, work: Work) -> int:
        """Spares the work of others that came before the first write of this owner."""
        start = self._first_of(work)
        if not self._has_work_of_others(work, start):
            return start
        for index, savepoint in enumerate(self._stack):
            if savepoint.owner is not work:
                continue
            start = index if savepoint.is_ours else start
            is_aborted = work is self._aborted_by and savepoint is self._stack[-1]
            if savepoint.writes is not Writes.NO or is_aborted:
                return start
        return len(self._stack)

    def _has_work_of_others(self, work: Work, start: int) -> bool:
        return any(savepoint.holds_work_of_others(work) for savepoint in self._stack[start:])

    def _follow(self, work: Work, command: SavepointCommand) -> None:
        """Does to the stack what a statement of the handler has done in the server."""
        if command.verb == "SAVEPOINT":
            self._stack.append(Savepoint(command.name, work, is_ours=False))
            return
        named = [
            index
            for index, savepoint in enumerate(self._stack)
            if not savepoint.is_ours and savepoint.name == command.name
        ]
        if not named:  # it was set by a text that failed later
            self.has_lost_writes |= self._has_work_of_others(work, self._first_of(work))
            return
        index = named[-1]
        self.has_lost_writes |= self._stack[index].owner is not work
        if command.verb == "RELEASE":
            self._follow_release(work, index)
        else:
            self.has_lost_writes |= self._has_work_of_others(work, index)
            del self._stack[index + 1 :]
            self._stack[index].writes = Writes.MAYBE

    def _follow_release(self, work: Work, index: int) -> None:
        """It takes later savepoints along, so their owners can still commit, and nothing else."""
        ended, self._stack = self._stack[index:], self._stack[:index]
        top = self._stack[-1]
        for savepoint in ended:
            top.has_writes_of_others |= savepoint.holds_work_of_others(work)
            if savepoint.owner is work:
                top.writes = either_writes(top.writes, savepoint.writes)
            elif savepoint.owner is not None:
                self.has_lost_writes |= not savepoint.is_ours
                savepoint.owner.must_commit |= savepoint.writes is not Writes.NO


def has_written(run: Run, depth: int, in_doubt: bool = False) -> bool:
    """Asks the server whether a savepoint has written. The outermost one has the depth 1.

    With Citus, a write on a worker gives no savepoint an id. So once the transaction has written
    a table, the server cannot tell, and the result is in_doubt.
    """
    levels_with_id, written_tables, is_on_citus = run(WRITE_LOCKS_AND_CITUS)[0]
    return bool(written_tables > 0 and (levels_with_id > depth or (is_on_citus and in_doubt)))
