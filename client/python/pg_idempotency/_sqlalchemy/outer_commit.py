"""Finds the SQLAlchemy connections and sessions in which a handler has left uncommitted writes.

The state is kept in their attribute info, so it ends with them if nobody ever commits.
"""

import contextlib
import dataclasses
import functools
import weakref
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.orm import Session
from sqlalchemy.pool import Pool

from pg_idempotency._own_commits.outer_commit import Ending, OpenTransaction, OuterCommit
from pg_idempotency._own_commits.watcher import Watcher, current_watcher, watched_by
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import text_of
from pg_idempotency._sqlalchemy import fixtures, sessions

# In a connection's info: its OpenTransaction. In a session's info: a dict with the _SessionPart of
# each Follower. Several requests can share a scoped session.
OPEN = "pg_idempotency.open"


@dataclasses.dataclass
class _Used:
    """What a handler may have written with."""

    connections: weakref.WeakSet[Connection] = dataclasses.field(default_factory=weakref.WeakSet)
    sessions: weakref.WeakSet[Session] = dataclasses.field(default_factory=weakref.WeakSet)


_used: weakref.WeakKeyDictionary[Watcher, _Used] = weakref.WeakKeyDictionary()


class _SessionPart:
    """The unflushed changes of a session. Its connections tell us what becomes of the others."""

    def __init__(self, session: Session, outer: OuterCommit, needs_flush: bool) -> None:
        self.needs_flush = needs_flush
        self.is_committing = False
        self._outer = outer
        outer.add_part()
        # A session that nobody closes has no event for its end.
        self._finalizer = weakref.finalize(session, self._end, can_wait=False)
        self._finalizer.atexit = False

    def end(self) -> None:
        self._finalizer.detach()
        self._end(can_wait=True)

    def _end(self, can_wait: bool) -> None:
        ending = Ending.DISCARDED if self.needs_flush else Ending.COMMITTED
        self._outer.end_part(Ending.FAILED if self.is_committing else ending, can_wait)


@dataclasses.dataclass(frozen=True)
class Follower:
    """Adds the open work on the engines that is_watched() accepts to an OuterCommit."""

    outer: OuterCommit
    is_watched: Callable[[Engine], bool]
    driver_of: Callable[[Connection], Driver]

    def follow(self, has_written: Callable[[Driver], bool]) -> None:
        used = _used.pop(self.outer.watcher, None) or _Used()
        for session in {*used.sessions, *sessions.open_sessions()}:
            if self._changes_of(session):
                self._follow_session(session, needs_flush=True)
        for connection in list(used.connections):
            if connection.closed or connection.invalidated or fixtures.is_of_fixture(connection):
                continue
            if has_written(self.driver_of(connection)):
                self._follow_connection(connection)
                # The session ends a moment after its connection, and only then can a hook use it.
                if (owner := sessions.session_of(connection)) is not None:
                    self._follow_session(owner, needs_flush=False)

    def before_flush(self, session: Session) -> None:
        """Follows the connections that the flush is about to use."""
        for kind in self._changes_of(session):
            connection = session.connection(bind_arguments={"mapper": kind})
            with watched_by(None):
                if fixtures.is_of_fixture(connection):
                    continue
                self._follow_connection(connection)
                if self.driver_of(connection).is_autocommit:  # no commit will carry the mark
                    self.outer.watcher.mark_first()

    def _changes_of(self, session: Session) -> list[type]:
        """The classes of the objects that a flush would write to a watched engine."""
        engines = sessions.engines_of_changes(session)
        return [kind for kind, engine in engines.items() if self.is_watched(engine)]

    def _follow_connection(self, connection: Connection) -> None:
        transaction = connection.info.setdefault(OPEN, OpenTransaction(self.driver_of(connection)))
        transaction.add(self.outer)

    def _follow_session(self, session: Session, needs_flush: bool) -> None:
        parts = session.info.setdefault(OPEN, {})
        if self not in parts:
            parts[self] = _SessionPart(session, self.outer, needs_flush)


def note_possible_write(watcher: Watcher, connection: Connection) -> None:
    _used.setdefault(watcher, _Used()).connections.add(connection)


def take_transaction(pooled: Any) -> OpenTransaction | None:
    """Call this when the transaction of a pool's connection is about to end."""
    transaction: OpenTransaction | None = pooled.info.pop(OPEN, None)
    return transaction


def around_statement(pooled: Any, sql: str) -> AbstractContextManager[None]:
    """The application can send its COMMIT or ROLLBACK as SQL."""
    if OPEN not in pooled.info or not text_of(sql).ends_transaction:
        return contextlib.nullcontext()
    transaction: OpenTransaction = pooled.info.pop(OPEN)
    return transaction.ending_with(text_of(sql))


def listen() -> None:
    """Call this once."""
    event.listen(Session, "after_attach", _note_session)
    event.listen(Session, "before_flush", _before_flush)
    event.listen(Session, "before_commit", functools.partial(note_commit, is_committing=True))
    event.listen(Session, "after_transaction_end", _after_transaction_end)
    event.listen(Pool, "close", _before_close)


def _note_session(session: Session, _: object) -> None:
    """add() takes no connection, so sessions.py does not know such a session yet."""
    if (watcher := current_watcher()) is not None:
        _used.setdefault(watcher, _Used()).sessions.add(session)


def _before_flush(session: Session, *_: object) -> None:
    for follower, part in session.info.get(OPEN, {}).items():
        follower.before_flush(session)
        part.needs_flush = False


def note_commit(session: Session, *, is_committing: bool) -> None:
    """A commit can fail in its flush, and its connection then sees only a rollback."""
    if OPEN in session.info and not session.in_nested_transaction():
        for part in session.info[OPEN].values():
            part.is_committing = is_committing


def _after_transaction_end(session: Session, ended: Any) -> None:
    if ended.parent is None:
        for part in session.info.pop(OPEN, {}).values():
            part.end()


def _before_close(_: object, record: Any) -> None:
    if (transaction := take_transaction(record)) is not None:
        transaction.note_rollback()
