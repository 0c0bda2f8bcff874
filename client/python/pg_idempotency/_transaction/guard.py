"""Runs a handler's transactions as savepoints, so that each seems to have its own connection.

If savepoints cannot give the result that separate connections would give, the guard records an
error, and the request cannot commit. Only this module sets and ends our savepoints.
"""

import contextlib
from collections.abc import Iterator
from typing import NoReturn

from pg_idempotency._base.failure import DatabaseFailure, Doomed, sqlstate_of
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import Text, Writes, either_writes
from pg_idempotency._store.retry import CONFLICTS
from pg_idempotency._store.store import Checks
from pg_idempotency._transaction.advisory_locks import AdvisoryLocks
from pg_idempotency._transaction.batch import Batch
from pg_idempotency._transaction.local_state import DeferredConstraints, LocalSettings
from pg_idempotency._transaction.local_state import with_level_of_request
from pg_idempotency._transaction.savepoints import Savepoints, Work

# Once a transaction has more than 64 savepoints that have written, PostgreSQL's other sessions slow
# down. So only this many writes in autocommit mode get a savepoint of their own.
PROTECTED_WRITES = 50
# How many of the handler's transactions can write before PostgreSQL's cache of 64 savepoints
# overflows. The claim of the key and our outermost savepoint take the other two places.
CACHED_COMMITS = 62
IN_FAILED_TRANSACTION = "25P02"
NO_SUCH_CURSOR = "34000"
NOT_IN_A_TRANSACTION = ("25001", "2D000")

CONTROL_AS_SQL = (
    "The handler sent BEGIN, COMMIT or ROLLBACK as SQL, which would end the transaction of the "
    "request. Use transaction.atomic() in Django, or commit() and rollback() in SQLAlchemy."
)
BROKEN = (
    "The transaction of the request ended or failed behind the back of the package. Do not call "
    "commit() or rollback() on the connection of the driver, and roll back after its errors."
)
NEEDS_OWN_TRANSACTION = (
    "A statement of the handler cannot run inside of the transaction of the request. Examples are "
    "VACUUM, another isolation level, and a procedure that commits. Use another connection for it."
)
UNPROTECTED_FAILURE = (
    f"A statement failed outside of a transaction, after {PROTECTED_WRITES} others that wrote. "
    "Put it into a transaction, such as transaction.atomic() in Django."
)
LOST_WRITES = (
    "A session rolled back or ended a savepoint, and another one had written in the meantime. That "
    "work is lost, because all sessions of a request share a transaction. Close the first session "
    "before you open the second one."
)
LOST_CURSOR = (
    "A rollback has closed a server-side cursor that another session was still reading, because "
    "all sessions of a request share a transaction. Read its rows before the other session ends."
)
SHARED_VIOLATION = (
    "A deferred constraint failed at a commit while another session had uncommitted writes, which "
    "may be the cause. Close the first session before you open the second one."
)
CHECK_FAILED = (
    "The check of deferred constraints failed for lack of a privilege, a function or a schema. If "
    "the installation of pg_idempotency has changed, the next request finds it again."
)
OWN_COMMITS = "Or give the route the rule atomic: False, and the handler keeps its own commits."


def unservable(reason: str) -> Doomed:
    """Returns the error for a handler that cannot run in the one transaction of its request."""
    return Doomed(f"{reason} {OWN_COMMITS}")


class Guard:
    """Sees each statement, commit and rollback of one attempt.

    A Work is one transaction of the handler. The caller has to ensure that only one method runs at
    a time.
    """

    def __init__(self, driver: Driver, prefix: str) -> None:
        self.driver = driver
        self._savepoints = Savepoints(driver, prefix)
        self._locks = AdvisoryLocks(driver.rows)
        self._constraints = DeferredConstraints(driver)
        self._settings = LocalSettings(driver)
        self._open_works: list[Work] = []
        # The errors of the handler's statements, including the errors that the handler has caught.
        self.failures: list[DatabaseFailure] = []
        self.doom: Doomed | None = None
        # An error that forbids only a successful response. The handler's error response can still
        # be sent, because it rolls back all writes anyway.
        self._success_forbidden: Doomed | None = None
        self._committed_writes: list[Writes] = []
        self._needs_exact_writes = False
        self._single_writes = 0
        self._writing_savepoints = 0  # the handler's committed transactions that have written
        self._has_shared = False  # whether two transactions have been open at the same time

    def expect_deferrable_constraints(self, may_exist: bool, checks: Checks | None) -> None:
        self._constraints.expect(may_exist, checks)

    def enclose_handler(self) -> None:
        """Sets the outermost savepoint now, and not only with the handler's first statement."""
        self._savepoints.enter(None)

    def begin(self) -> Work:
        self._has_shared |= bool(self._open_works)
        self._open_works.append(Work())
        return self._open_works[-1]

    def expect_unseen_statements(self, work: Work) -> None:
        """Sets a transaction's savepoint now, because the handler may use the driver directly."""
        with self.noting_failures():
            self._enter(work, None)

    def is_ready_for(self, work: Work) -> bool:
        """Whether a transaction's savepoint is the innermost one, so we need not send anything."""
        return self._savepoints.is_innermost(work)

    def expect_unseen_statements_in_ready(self, work: Work) -> None:
        """Like expect_unseen_statements(), for a caller that cannot send a statement.

        The caller has to check is_ready_for() first.
        """
        work.uses_driver = True
        work.writes = either_writes(work.writes, Writes.MAYBE)
        self._savepoints.note_writes(Writes.YES)

    @contextlib.contextmanager
    def statement(self, work: Work, text: Text, batch: Batch | None = None) -> Iterator[str | None]:
        """Encloses a statement of a transaction. Yields the SQL to send in its place, if any."""
        if text.ends_transaction:
            self.refuse(CONTROL_AS_SQL)
        with self.noting_failures():
            self._enter(work, text, batch if self._can_batch(work, text) else None)
            try:
                # A statement that fails writes nothing, so a write is only MAYBE until it succeeds.
                expected = Writes.NO if text.writes is Writes.NO else Writes.MAYBE
                self._savepoints.note_writes(expected)
                self._locks.before(text.sql)
                yield self._substitute_for(text)
            except BaseException as error:
                self._check_cause(work, error)
                # GeneratorExit means that the handler has stopped reading a stream of rows. Unlike
                # a cancellation, that does not interrupt the driver in the middle of a statement.
                is_interrupted = not isinstance(error, (Exception, GeneratorExit))
                if is_interrupted or self.driver.has_failed():
                    self._savepoints.note_failure(work, text)
                raise
            self._savepoints.note_success(work, text)
            self._locks.after()
            if any(setting.name == "transaction" for setting in text.settings):
                work.is_read_only = True

    @contextlib.contextmanager
    def single_statement(self, text: Text, batch: Batch | None = None) -> Iterator[str | None]:
        """Encloses a statement in autocommit mode, which is a transaction of its own."""
        if text.begins_transaction or text.ends_transaction:
            self.refuse(CONTROL_AS_SQL)
        is_write = text.writes is Writes.YES
        self._single_writes += is_write
        is_protected = not is_write or self._single_writes <= PROTECTED_WRITES
        work = self.begin()
        work.writes = text.writes
        is_checked = is_protected and self._add_check(work, text, batch)
        enclosure = (
            self.statement(work, text, batch) if is_protected else self._unprotected(work, text)
        )
        try:
            with enclosure as substitute:
                if text.savepoint_commands:
                    self.driver.raise_error("25P01", "savepoints need a transaction block")
                yield substitute
            self.note_outside_of_transaction(text)
        except GeneratorExit:
            self.commit(work)
            raise
        except BaseException as error:
            if is_checked and batch is not None and batch.has_failed_afterwards:
                self._note_failed_check(error)
            self.roll_back(work)
            raise
        self.commit(work, is_checked)

    def note_outside_of_transaction(self, text: Text) -> None:
        """Call this after a statement that the handler ran outside of a transaction.

        If the statement only changes settings, as SET LOCAL does, they last for the whole request.
        """
        if text.only_sets:
            with self.noting_failures(), self._controlling():
                self._settings.keep_for_request()

    def end_settings(self) -> None:
        """Restores the settings that note_outside_of_transaction() has kept for the request."""
        with self.noting_failures():
            self._settings.end_request()

    def commit(self, work: Work, is_checked: bool = False) -> None:
        """Commits a transaction of the handler. Like COMMIT, it rolls back a failed transaction."""
        self._notice_failure_in_driver()
        if work.has_failed:
            self.roll_back(work)
            return
        try:
            with self.noting_failures(during_commit=True):
                if not is_checked:
                    self._check_constraints(work)
                writes = self._savepoints.writes_of(work)
                if self._needs_exact_writes:
                    writes = Writes.YES if self._savepoints.has_written_in(work) else Writes.NO
        except BaseException as error:
            self.roll_back(work)
            if isinstance(error, Exception):
                self._look_for_violation_of_others()
            raise
        self._open_works.remove(work)
        self._committed_writes.append(writes)
        self._writing_savepoints += writes is Writes.YES
        self._savepoints.commit(work)
        with self.noting_failures(), self._controlling():
            if work.is_read_only:
                # SET TRANSACTION READ ONLY lasts as long as its savepoint, so release that now.
                self._savepoints.enter(None)
            self._settings.after_commit(work)

    def roll_back(self, work: Work) -> None:
        """Rolls back a transaction of the handler.

        A database error is not raised here. It is recorded, and reported when the request ends.
        """
        self._open_works.remove(work)
        if self.driver.is_closed:
            return
        with contextlib.suppress(Exception), self.noting_failures(), self._controlling():
            if self._settings.differ_for(work):
                self._savepoints.enter(work)
                self._settings.pause_others(work)
            self._savepoints.roll_back(work)
            self._settings.after_rollback(work)

    def has_committed_writes(self, is_nested: bool) -> bool:
        """Whether a transaction of the handler has written and committed.

        is_nested says that the request runs in a transaction of the application. PostgreSQL cannot
        tell that transaction's writes from the handler's, so only the text of statements counts.
        """
        if Writes.YES in self._committed_writes:
            return True
        if is_nested:
            return False
        is_intact = not self._open_works and not self.driver.has_failed()
        if Writes.MAYBE in self._committed_writes and is_intact:
            return self._savepoints.has_written()
        return False

    @property
    def has_overflowed_cache(self) -> bool:
        """Whether the handler has written in more savepoints than PostgreSQL caches per session."""
        return self._writing_savepoints > CACHED_COMMITS

    def has_seen_writes(self, work: Work) -> bool:
        """Whether an open transaction has written, judging only by the text of its statements."""
        if work.has_failed or work.uses_driver:
            return False
        return self._savepoints.writes_of(work) is Writes.YES

    def has_uncommitted_writes(self, work: Work) -> bool:
        """Whether an open transaction has written. It may ask PostgreSQL, but never raises."""
        try:
            with self.noting_failures():
                return not work.has_failed and self._savepoints.has_written_in(work)
        except Exception:
            # Assume a write, unless the connection is lost: the request reports that when it ends.
            return not self.driver.is_closed

    def write_position(self) -> int:
        """Returns the position that has_written_since() takes.

        From now on, each commit asks PostgreSQL whether it has written, if its SQL does not tell.
        """
        self._needs_exact_writes = True
        return len(self._committed_writes)

    def has_written_since(self, position: int) -> bool:
        return Writes.YES in self._committed_writes[position:]

    def has_conflict(self) -> bool:
        """Whether a statement has failed with a conflict, such as a deadlock, that is temporary."""
        return any(failure.sqlstate in CONFLICTS for failure in self.failures)

    def refuse(self, reason: str) -> NoReturn:
        self.doom = self.doom or unservable(reason)
        raise self.doom

    def refuse_success(self, reason: str) -> None:
        """Forbids a successful response, but still allows an error response.

        Use this if the writes may differ from what the handler expects. An error response does no
        harm then, because it rolls back all writes.
        """
        self._success_forbidden = self._success_forbidden or unservable(reason)

    def check(self, is_error: bool) -> None:
        """Raises the error that forbids the handler's response, even if the handler caught it."""
        gets_503 = is_error and self.has_conflict()
        if self.doom is not None and not gets_503:
            raise self.doom
        if is_error:  # an error response rolls back all writes, so the other checks do not matter
            return
        if self._savepoints.has_lost_writes:
            raise unservable(LOST_WRITES)
        if self._success_forbidden is not None:
            raise self._success_forbidden

    def keep_all(self) -> None:
        """Releases the outermost savepoint, which keeps all of the handler's writes.

        This fails if the transaction is aborted or has ended. A COMMIT would raise no error then.
        """
        if self._savepoints.has_begun:
            self._savepoints.release_all()

    def undo_all(self) -> None:
        """Rolls back all work of the handler, and keeps the claim of the key."""
        self._savepoints.roll_back_all()

    def before_commit(self) -> None:
        self._locks.hand_over()

    def before_rollback(self) -> None:
        """Lets the coming rollback release the advisory locks that we hold for the handler.

        If this raises an error, close the connection, which releases the locks too.
        """
        if self._locks.are_kept:
            self._savepoints.roll_back_all()
            self._locks.hand_over()

    def _can_batch(self, work: Work, text: Text) -> bool:
        """Whether our SQL can share one round trip with a statement of the handler.

        That is possible if we have nothing to send but the statement's savepoint and the check of
        deferred constraints.
        """
        if self._open_works != [work] or work.has_failed or work.uses_driver:
            return False
        return not (text.settings or self._settings.are_in_use or text.releases_advisory_lock)

    def _add_check(self, work: Work, text: Text, batch: Batch | None) -> bool:
        """Adds the check of deferred constraints to the batch. Returns whether it was added."""
        check = self._constraints.check_for(work)
        if batch is None or check is None or not self._can_batch(work, text):
            return False
        return batch.put_after(check)

    def _enter(self, work: Work, text: Text | None, batch: Batch | None = None) -> None:
        self._check_state()
        self._notice_failure_in_driver()
        with self._controlling():
            self._savepoints.enter(work, batch)
        if work.uses_driver:
            self._savepoints.note_writes(Writes.YES)
        if not work.has_failed:
            self._settings.before(work, text)
        elif not self._savepoints.is_aborted:
            # This transaction has failed, but we have rolled the failure back so that the handler's
            # other transactions could go on. Abort it again, so that its statement fails as usual.
            self._settings.before(work, None)
            with contextlib.suppress(Exception):
                self.driver.raise_error(IN_FAILED_TRANSACTION, "the transaction had failed")
            self._savepoints.note_failure(work, None)
        if text is not None:
            self._constraints.note(work, text)

    def _substitute_for(self, text: Text) -> str | None:
        """Returns the SQL to send in place of the handler's SQL, or None to send it unchanged.

        SET CONSTRAINTS ALL IMMEDIATE would also check our constraint that the key is completed, and
        SET TRANSACTION cannot change the isolation level in a savepoint.
        """
        names = {setting.name for setting in text.settings}
        if not self.driver.is_postgresql or not names & {"constraints", "transaction"}:
            return None
        return text.replacing(
            lambda statement: self._constraints.without_ours(statement)
            or with_level_of_request(self.driver, statement)
        )

    def _notice_failure_in_driver(self) -> None:
        """Records the failure of a statement that the handler has sent directly to the driver.

        We do so only if one transaction is open, because otherwise we cannot know which has failed.
        """
        if len(self._open_works) == 1 and not self._savepoints.is_aborted:
            (work,) = self._open_works
            if work.uses_driver and self._savepoints.has(work) and self.driver.has_failed():
                self._savepoints.note_failure(work, None)

    def _check_cause(self, work: Work, error: BaseException) -> None:
        if sqlstate_of(error) == IN_FAILED_TRANSACTION and not work.has_failed:
            self.doom = self.doom or unservable(BROKEN)
        if sqlstate_of(error) == NO_SUCH_CURSOR and self._has_shared:
            self.doom = self.doom or unservable(LOST_CURSOR)

    def _check_state(self) -> None:
        # After lost writes, a further statement forbids even an error response. That response would
        # undo all writes anyway, but it could be based on reading the incomplete data.
        if self._savepoints.has_lost_writes:
            self.doom = self.doom or unservable(LOST_WRITES)
        if self._savepoints.has_begun and not self.driver.is_closed:
            if self.driver.has_left_transaction:
                self.refuse(BROKEN)

    @contextlib.contextmanager
    def _unprotected(self, work: Work, text: Text) -> Iterator[str | None]:
        with self.noting_failures():
            self._check_state()
            with self._controlling():
                self._savepoints.enter(None)
            self._settings.before(work, text)
            self._constraints.note(work, text)
            self._locks.before(text.sql)
            try:
                yield self._substitute_for(text)
            except Exception:
                if self.driver.has_failed():
                    self.doom = self.doom or unservable(UNPROTECTED_FAILURE)
                raise
            # Record the write here, because the statement has no savepoint that would record it.
            self._committed_writes.append(Writes.YES)
            self._locks.after()

    def _check_constraints(self, work: Work) -> None:
        check = self._constraints.check_for(work)
        if check is None:
            return
        is_unprotected = self._single_writes > PROTECTED_WRITES and not self._savepoints.has(work)
        if not is_unprotected:
            self._enter(work, None)
        try:
            self.driver.for_handler.rows(check)
        except Exception as error:
            self._note_failed_check(error)
            self._check_cause(work, error)
            if is_unprotected:
                self.doom = self.doom or unservable(UNPROTECTED_FAILURE)
            else:
                self._savepoints.note_failure(work, None)
            raise

    def _note_failed_check(self, error: BaseException) -> None:
        if not self._constraints.is_violation(error):
            self.refuse_success(CHECK_FAILED)

    def _look_for_violation_of_others(self) -> None:
        """After a failed commit, checks whether another open transaction may be the cause.

        PostgreSQL checks the deferred constraints of all open transactions together. If the check
        still fails without the rolled back rows, we cannot know whether the commit should have
        succeeded, so the request cannot commit.
        """
        if not any(work.may_write for work in self._open_works):
            return
        trial = self.begin()
        trial.writes = Writes.MAYBE
        try:
            self._check_constraints(trial)
        except Exception:
            self.doom = self.doom or unservable(SHARED_VIOLATION)
        finally:
            self.roll_back(trial)

    @contextlib.contextmanager
    def _controlling(self) -> Iterator[None]:
        """Encloses our own statements for savepoints and settings.

        If such a statement fails, we do not know which writes are left, so the request cannot
        commit.
        """
        try:
            yield
        except BaseException:
            reason = LOST_WRITES if self._savepoints.has_lost_writes else BROKEN
            self.doom = self.doom or unservable(reason)
            raise

    @contextlib.contextmanager
    def noting_failures(self, during_commit: bool = False) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            sqlstate, is_lost = sqlstate_of(error), self.driver.is_closed
            self.driver.log_if_lost(error)
            if sqlstate in NOT_IN_A_TRANSACTION:
                self.doom = self.doom or unservable(NEEDS_OWN_TRANSACTION)
            if sqlstate or is_lost:
                self.failures.append(DatabaseFailure(error, is_lost))
                self.failures[-1].during_commit = during_commit and is_lost
            raise
