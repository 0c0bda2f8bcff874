"""Tracks the SQLAlchemy sessions that a request has begun outside of our transaction.

The authentication begins such sessions, and so does a handler between its steps. We commit them to
free their connections. A session would lose its settings that way, such as a tenant's search_path,
so we repeat those settings when the session begins its next transaction. Its isolation level is
repeated too, except in the request's transaction, which has to have that level already.

A scoped session serves other requests too, so we end only the transaction that we saw begin.
"""

import contextlib
import contextvars
import dataclasses
import re
import weakref
from collections.abc import Mapping
from typing import Any

from pg_idempotency._base.log import warn_once
from pg_idempotency._sql.sql_text import ONLY_CALLS, Writes, text_of
from pg_idempotency._transaction.local_state import STRICT_LEVELS, is_stricter, level_of_options
from pg_idempotency._transaction.local_state import level_set_by

MAY_SET = re.compile(r"\b(RE)?SET\b|set_config", re.IGNORECASE)  # quicker than reading the SQL
UNKNOWN_FUNCTION = (
    "was called in a session that the package had to commit, so that session goes on in another "
    "connection. If the function sets a tenant or a role, the handler runs without it. Send SET or "
    "set_config() instead, call the function in an after_begin listener, or use atomic=False."
)


@dataclasses.dataclass
class Settings:
    """The statements that have set something in the transaction of a session."""

    engine: Any
    transaction: weakref.ref[Any]  # the outermost one of the session
    statements: list[tuple[str, Any]] = dataclasses.field(default_factory=list)  # with parameters
    function: str | None = None  # that may have set something, but must not run twice
    level: str | None = None  # the isolation level, if the application has chosen one

    @property
    def strict_level(self) -> str | None:
        """The isolation level, unless each transaction has at least that level."""
        return self.level if self.level in STRICT_LEVELS else None


@dataclasses.dataclass
class OpenSessions:
    in_order: weakref.WeakKeyDictionary[Any, Settings]  # the latest one last
    is_shared: bool = False  # by all contexts of one request


_open: contextvars.ContextVar[OpenSessions | None] = contextvars.ContextVar(
    "sessions", default=None
)
_interrupted: contextvars.ContextVar[dict[Any, Settings] | None]  # by session, in one request
_interrupted = contextvars.ContextVar("interrupted", default=None)
_by_connection: weakref.WeakKeyDictionary[Any, Settings] = weakref.WeakKeyDictionary()
_taken_over: weakref.WeakSet[Any] = weakref.WeakSet()  # transactions with work of another request


def keeping_settings() -> contextlib.AbstractContextManager[object]:
    """Encloses a request. A session can outlive it, but its tenant must not."""
    return _interrupted.set({})


def share_open_sessions() -> None:
    """The dependencies and the handler of one request can run in different contexts."""
    _open.set(OpenSessions(weakref.WeakKeyDictionary(_known()), is_shared=True))


def note_open_session(session: Any, transaction: Any, connection: Any) -> None:
    settings = _by_connection[connection] = Settings(connection.engine, weakref.ref(transaction))
    if connection.dialect.name == "postgresql":
        settings.level = level_of_options(connection.get_execution_options())
    _remember(session, settings)


def note_next_transaction(session: Any, transaction: Any) -> None:
    """After a commit, add() begins a transaction that has no connection yet."""
    earlier = _known().get(session)
    if earlier is not None:
        _remember(session, Settings(earlier.engine, weakref.ref(transaction)))


def _known() -> Mapping[Any, Settings]:
    sessions = _open.get()
    if sessions is None:
        return {}
    return sessions.in_order


def _remember(session: Any, settings: Settings) -> None:
    sessions = _open.get()
    if sessions is None or not sessions.is_shared:
        # Other requests may have copied this context, so it gets a collection of its own.
        sessions = OpenSessions(weakref.WeakKeyDictionary(_known()))
        _open.set(sessions)
    sessions.in_order.pop(session, None)
    sessions.in_order[session] = settings


def note_user(connection: Any, cursor: Any, sql: str, *_: object) -> None:
    """A listener for before_cursor_execute. Another request can go on with an open transaction."""
    settings = _by_connection.get(connection)
    transaction = settings.transaction() if settings else None
    if transaction is None or any(
        one.transaction() is transaction for one in list(_known().values())
    ):
        return
    text = text_of(sql)
    if text.writes is not Writes.NO or text.locks_rows:
        _taken_over.add(transaction)


def note_statement(connection: Any, cursor: Any, sql: str, parameters: Any, *_: object) -> None:
    """A listener for after_cursor_execute."""
    settings = _by_connection.get(connection)
    if settings is None:
        return
    if not MAY_SET.search(sql):
        call = ONLY_CALLS.match(sql)
        settings.function = call[1] if call else settings.function
        return
    text = text_of(sql)
    settings.level = level_set_by(text) or settings.level
    names = {setting.name for setting in text.settings} - {"transaction", "constraints"}
    if names and text.writes is not Writes.YES:
        settings.statements.append((sql, parameters))


def interrupted_level(session: Any, connection: Any) -> str | None:
    """The strict isolation level of a session's transaction that we have ended."""
    settings = _interrupted_settings(session, connection)
    return settings.strict_level if settings else None


def restore_level(session: Any, connection: Any) -> None:
    """Call this first when a session begins a transaction of its own."""
    settings = _interrupted_settings(session, connection)
    if settings is None:
        return
    level, settings.level = settings.strict_level, None  # later transactions choose their own
    chosen = level_of_options(connection.get_execution_options())
    if level is not None and (chosen not in STRICT_LEVELS or is_stricter(level, chosen)):
        connection.exec_driver_sql(f"SET TRANSACTION ISOLATION LEVEL {level}").close()


def restore_settings(session: Any, connection: Any) -> None:
    """Call this when a session begins. It goes on as if we had not ended its transaction."""
    if settings := _interrupted_settings(session, connection):
        for sql, parameters in settings.statements:
            connection.exec_driver_sql(sql, parameters).close()


def _interrupted_settings(session: Any, connection: Any) -> Settings | None:
    settings = (_interrupted.get() or {}).get(session)
    return settings if settings is not None and settings.engine is connection.engine else None


def is_still_in(session: Any, transaction: weakref.ref[Any]) -> bool:
    """Whether a transaction that this request has begun is open, and has only its work."""
    current = session.get_transaction()
    return current is not None and current is transaction() and current not in _taken_over


def has_changes(session: Any) -> bool:
    """Whether its next commit would write objects. This runs no statement."""
    return bool(session.new or session.deleted) or any(map(session.is_modified, session.dirty))


def engines_of_changes(session: Any) -> dict[type, Any]:
    """The engine for each class of which the session's next commit would write objects."""
    changed = [*session.new, *session.deleted, *filter(session.is_modified, session.dirty)]
    engines = {}
    for kind in set(map(type, changed)):
        with contextlib.suppress(Exception):  # the flush reports a class without an engine
            engines[kind] = session.get_bind(mapper=kind).engine
    return engines


def open_sessions() -> list[Any]:
    """The sessions that are still in a transaction that this request has begun."""
    return [one for one, use in list(_known().items()) if is_still_in(one, use.transaction)]


def session_of(connection: Any) -> Any:
    """The session whose transaction a connection is in, or None."""
    settings = _by_connection.get(connection)
    transaction = settings.transaction() if settings else None
    return transaction.session if transaction is not None and transaction.is_active else None


def end_open_sessions(commit: bool) -> None:
    """After a commit, the handler can still use the objects that they have loaded."""
    interrupted = _interrupted.get()
    for session, settings in reversed(list(_known().items())):
        if not is_still_in(session, settings.transaction):
            continue
        if interrupted is not None and (settings.statements or settings.strict_level):
            interrupted[session] = settings
        if commit and settings.function is not None:
            warn_once(f"{settings.function}()", UNKNOWN_FUNCTION)
        expires, session.expire_on_commit = session.expire_on_commit, False
        try:
            if commit:
                session.commit()
            else:
                session.rollback()
        finally:
            session.expire_on_commit = expires
