"""Holds the advisory locks that a handler releases, until the request has committed."""

from typing import NamedTuple

from pg_idempotency._sql.driver import Run
from pg_idempotency._sql.sql_text import text_of

# A lock with an objsubid above 2 belongs to Citus.
ADVISORY_LOCKS = """
SELECT CAST(classid AS bigint), CAST(objid AS bigint), objsubid, mode
FROM pg_locks
WHERE pid = pg_backend_pid() AND locktype = 'advisory' AND granted AND objsubid <= 2"""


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
        if not text_of(sql).releases_advisory_lock:
            return
        held = {Lock(*row) for row in self._run(ADVISORY_LOCKS)}
        self._to_keep = held if "pg_advisory_unlock_all" in sql.lower() else held - self._kept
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
