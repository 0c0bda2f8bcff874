"""The transaction of one attempt, from BEGIN until its connection is given back.

The methods of Transaction block. A subclass for each ORM gets the connection, and makes the handler
use it.
"""

import abc
import contextlib
import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from pg_idempotency._base.failure import DatabaseFailure, Doomed, looks_lost
from pg_idempotency._base.log import RequestLog
from pg_idempotency._sql.deadlines import Timeout
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.read_only import READ_ONLY
from pg_idempotency._store import retry
from pg_idempotency._store.store import Facts, Members, Query, Reply, Store
from pg_idempotency._transaction.guard import CACHED_COMMITS, Guard

Hook = Callable[[], object]

UNDONE_COMMIT = (
    "responded with an error, which rolled back writes that the handler had committed. To keep "
    "such a row, such as a failed login, give the route the rule atomic: False, or write it on "
    "another connection: a second engine in SQLAlchemy, or a second alias in Django."
)
MANY_COMMITS = (
    f"committed more than {CACHED_COMMITS} transactions that wrote. Each one is a savepoint, and "
    "so many overflow the subtransaction cache of PostgreSQL, which slows other sessions down. "
    "Write in fewer transactions, or give the route the rule atomic: False."
)
ABANDONED = (
    "A timeout has responded for the handler, so it cannot use the database any more. Raise that "
    "timeout, start long jobs with request.idempotency.on_commit(), or give the route the rule "
    "atomic: False."
)


class State(enum.Enum):
    """A transaction passes these states in this order, and can skip to the last one."""

    NEW = enum.auto()
    LENT = enum.auto()  # the handler runs
    DRAINING = enum.auto()  # it has responded, and work that has begun can finish
    CLOSING = enum.auto()  # only we use the connection
    COMMITTING = enum.auto()
    ENDED = enum.auto()


class Database(abc.ABC):
    """An engine of SQLAlchemy, or an alias of Django."""

    # Then a thread keeps its connection between steps, and a step inside of a step is a savepoint.
    has_connection_per_thread = False

    def __init__(self, store: Store) -> None:
        self.store = store

    @property
    def has_lost_session(self) -> bool:
        """Whether one that earlier code may have prepared is gone. No handler may run then."""
        return False

    @property
    @abc.abstractmethod
    def vendor(self) -> str:
        """Such as postgresql."""

    @abc.abstractmethod
    def transaction(self, log: RequestLog) -> Transaction:
        """Returns a new one, which has no connection yet."""

    @abc.abstractmethod
    def release_connection(self) -> None:
        """Gives back the connection that the request has used so far, as for its authentication."""

    def substitute_transaction(self) -> AbstractContextManager[object] | None:
        """The ORM's own transaction, for a database on which ours cannot run."""
        return None

    def discard_open_work(self) -> None:
        """Rolls back the work that a handler in steps has not committed."""


class Transaction(abc.ABC):
    def __init__(self, store: Store, log: RequestLog, prefix: str) -> None:
        self.state = State.NEW
        self.log = log
        self.guard: Guard | None = None
        self.hooks: list[Hook] = []  # of the ORM
        self.is_used = False  # by the handler
        self.is_undone = False  # an error response has rolled back the handler's work
        self.is_step = False
        self._is_abandoned = False  # a timeout has responded for the handler
        self._is_nested = False  # in a transaction of the application
        self._is_discarded = False  # nobody may get a read-only or cut connection again
        self._timeout: Timeout | None = None  # of our statements, if the request has a key
        self._store = store
        self._prefix = prefix

    @abc.abstractmethod
    def _connect(self) -> Driver:
        """Gets a connection, and begins a transaction."""

    @abc.abstractmethod
    def _query(self, sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
        """Runs a statement with parameters such as :name."""

    @abc.abstractmethod
    def _lending(self) -> AbstractContextManager[object]:
        """Makes the ORM use our connection."""

    @abc.abstractmethod
    def _take_back(self, is_error: bool) -> None:
        """Ends the transactions that the handler has left open. The state is CLOSING afterwards."""

    @abc.abstractmethod
    def _commit(self) -> None:
        """Sends COMMIT."""

    @abc.abstractmethod
    def _disconnect(self) -> None:
        """Rolls back unless there was a commit, and gives the connection back. It never fails."""

    def open(self, request: Members, previous: str | None) -> Reply:
        """After the reply send, you can call it again in the same transaction."""
        self.is_step = "step" in request
        self._timeout = self._store.database_timeout
        with self._discarding_read_only(), self._own_statements():
            if self.guard is None:
                self.guard = Guard(self._connect(), self._prefix)
            reply = self._store.open(self._with_deadline(may_wait=True), request, previous)
        self.guard.expect_deferrable_constraints(reply.has_deferrable_constraints, reply.checks)
        return reply

    def open_step_without_key(self) -> None:
        """Deferred constraints wait for the COMMIT, because their checks need our functions."""
        self.is_step = True
        with self._own_statements():
            self.guard = Guard(self._connect(), self._prefix)
            # The driver sends BEGIN only with its first statement. If that were the handler's, a
            # pipeline of psycopg 3 would send our savepoints ahead of the BEGIN.
            self.guard.enclose_handler()

    @contextlib.contextmanager
    def lend(self) -> Iterator[None]:
        self.state = State.LENT
        try:
            with self._lending():
                yield
        except BaseException as error:
            if not isinstance(error, Exception):  # cancelled, but its threads and tasks go on
                self.abandon()
            raise
        finally:
            self.state = State.DRAINING

    def abandon(self) -> None:
        """Makes all later statements of a running handler fail. Any thread can call this."""
        if self.state is State.LENT:
            self._is_abandoned = True

    def refuse_if_abandoned(self) -> None:
        if self._is_abandoned:
            raise Doomed(ABANDONED)

    def close(self, claim: str, facts: Facts) -> Reply:
        """Reports the response of the handler. The reply is never undo."""
        query = self._with_deadline(may_wait=False)
        with self._own_statements():
            self._settle(facts.is_error)
            facts = facts.adding(sqlstates=self._sqlstates())
            if not facts.is_error:
                has_effect = bool(self.hooks) and not self.is_step
                reply = self._store.close(query, claim, facts.adding(has_effect=has_effect))
                if reply.next != "undo":
                    return reply
            self._undo()
            return self._store.close(query, claim, facts.adding(undone=True))

    def close_step_without_key(self) -> None:
        assert self.guard is not None
        with self._own_statements():
            self._settle(is_error=False)
            self.guard.keep_all()

    def end_settings(self) -> None:
        """Ends the settings that the handler has made for the request, such as its role."""
        assert self.guard is not None
        self.guard.end_settings()

    def commit(self) -> None:
        assert self.guard is not None
        with self._own_statements():
            self.guard.before_commit()
            self.state = State.COMMITTING
            with self.guard.driver.commit_deadline():
                self._commit()

    def give_up_commit(self) -> None:
        """Makes a running commit() fail. PostgreSQL may still commit."""
        if self.guard is not None:
            self._is_discarded = True
            self.guard.driver.disconnect()

    def end(self) -> None:
        """Call this in any case."""
        try:
            if self.state is State.DRAINING:
                self._take_back(is_error=True)
        finally:
            self._disconnect()
            self.state = State.ENDED

    @property
    def doom(self) -> Doomed | None:
        return self.guard.doom if self.guard else None

    def failure_behind(self, error: BaseException | None) -> DatabaseFailure | None:
        """The temporary failure of the database that has led to an exception of the handler."""
        if self.guard is None:
            return None
        if self.guard.driver.is_closed:
            return self._loss()
        for failure in self.guard.failures:
            if failure.caused(error) and retry.decide(failure) is not retry.Decision.ERROR:
                return failure
        return None

    def _settle(self, is_error: bool) -> None:
        """Raises the error that has ended the transaction, even if the handler caught it."""
        assert self.guard is not None
        self._take_back(is_error)
        if self.guard.has_overflowed_cache:
            self.log.warn(MANY_COMMITS)
        if self.guard.driver.is_closed:
            raise self._loss()
        self.guard.check(is_error)
        if not is_error:  # after an error, the rollback ends them
            self.end_settings()

    def _undo(self) -> None:
        assert self.guard is not None
        self.is_undone = True
        self.hooks.clear()
        if self.guard.has_committed_writes(self._is_nested) and not self.guard.has_conflict():
            self.log.warn(UNDONE_COMMIT)
        self.guard.undo_all()

    def _release_locks(self) -> None:
        """Before a rollback. If this raises an error, close the connection."""
        if self.guard is not None:
            self.guard.before_rollback()

    def _sqlstates(self) -> list[str]:
        failures = self.guard.failures if self.guard else []
        # The server cannot tell a stale plan by its SQLSTATE. A retry helps there as well.
        sqlstates = {"40001" if one.has_stale_plan else one.sqlstate for one in failures}
        return sorted(filter(None, sqlstates))

    def _loss(self) -> DatabaseFailure:
        failures = self.guard.failures if self.guard else []
        losses = (failure for failure in failures if failure.is_lost)
        unseen = DatabaseFailure(ConnectionError("the connection is closed"), is_lost=True)
        return next(losses, unseen)

    def _with_deadline(self, may_wait: bool) -> Query:
        def query(sql: str, values: Mapping[str, object]) -> Sequence[Sequence[Any]]:
            assert self.guard is not None
            with self.guard.driver.deadline(self._store.wait_timeout if may_wait else 0):
                return self._query(sql, values)

        return query

    @contextlib.contextmanager
    def _discarding_read_only(self) -> Iterator[None]:
        """Encloses the claim. If a transaction turns read-only later, the handler has done that."""
        try:
            yield
        except DatabaseFailure as failure:
            if failure.sqlstate == READ_ONLY and not self._is_nested:
                failure.is_discarded = self._is_discarded = self._store.discards.try_one()
            raise

    @contextlib.contextmanager
    def _own_statements(self) -> Iterator[None]:
        try:
            yield
        except Doomed, DatabaseFailure:
            raise
        except Exception as error:
            is_lost = self.guard.driver.is_closed if self.guard else looks_lost(error)
            failure = DatabaseFailure(error, is_lost)
            failure.during_commit = self.state is State.COMMITTING
            raise failure from error
