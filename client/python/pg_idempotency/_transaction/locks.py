"""The locks of the request's connection: its advisory locks, and those that show a write."""

from __future__ import annotations

from typing import Any, Callable, NamedTuple, Sequence

# Runs a statement without parameters on the connection of the request, and returns its rows.
Run = Callable[[str], Sequence[Sequence[Any]]]

ADVISORY_LOCKS = """
SELECT CAST(classid AS bigint), CAST(objid AS bigint), objsubid, mode
FROM pg_locks
WHERE pid = pg_backend_pid() AND locktype = 'advisory' AND granted"""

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


def has_written(run: Run, depth: int) -> bool:
    """Asks the server whether a savepoint has written. The outermost one has the depth 1."""
    levels_with_id, written_tables = run(WRITE_LOCKS)[0]
    return bool(levels_with_id > depth and written_tables > 0)


class Lock(NamedTuple):
    """An advisory lock, as pg_locks shows it."""

    high: int
    low: int
    key_count: int
    mode: str

    def call(self, function: str) -> str:
        """Returns the SQL that calls a function such as pg_advisory_lock for this lock."""
        suffix = "_shared" if self.mode == "ShareLock" else ""
        if self.key_count == 1:
            return f"{function}{suffix}({_signed(self.high << 32 | self.low, 64)})"
        return f"{function}{suffix}({_signed(self.high, 32)}, {_signed(self.low, 32)})"


class AdvisoryLocks:
    """Holds the session-level locks that a handler releases until the request commits.

    The writes that a lock guards are not visible before that. A transaction-level lock is not
    enough while the handler runs, because a rollback to a savepoint releases it. So the session
    takes each lock once more.
    """

    def __init__(self, run: Run) -> None:
        self._run = run
        self._kept: set[Lock] = set()
        self._to_keep: set[Lock] = set()

    @property
    def are_kept(self) -> bool:
        return bool(self._kept)

    def before(self, sql: str) -> None:
        """Call this before each statement of the handler."""
        self._to_keep = set()
        sql = sql.lower()
        if "pg_advisory_unlock" not in sql:
            return
        held = {Lock(*row) for row in self._run(ADVISORY_LOCKS)}
        self._to_keep = held if "pg_advisory_unlock_all" in sql else held - self._kept
        self._call("pg_advisory_xact_lock", self._to_keep)

    def after(self) -> None:
        """Call this after the statement has succeeded."""
        locks, self._to_keep = self._to_keep, set()
        self._kept |= locks
        self._call("pg_advisory_lock", locks)

    def hand_over(self) -> None:
        """Leaves the locks to the transaction, so that they end with it, also behind a pooler."""
        locks, self._kept = self._kept, set()
        self._call("pg_try_advisory_xact_lock", locks)
        self._call("pg_advisory_unlock", locks)

    def _call(self, function: str, locks: set[Lock]) -> None:
        if locks:
            rows = (f"(CAST({lock.call(function)} AS text))" for lock in locks)
            self._run("VALUES " + ", ".join(rows))


def _signed(number: int, bits: int) -> int:
    return number - (1 << bits) if number >> (bits - 1) else number
