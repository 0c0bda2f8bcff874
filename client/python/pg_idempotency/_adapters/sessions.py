"""The sessions of SQLAlchemy that a request has begun outside of our transaction.

Its authentication has some, and so does a handler between its steps. We commit them to free their
connections, so we make their settings again, such as the search_path of a tenant.
"""

from __future__ import annotations

import contextlib
import contextvars
import dataclasses
import re
import weakref
from typing import Any, Iterator

from pg_idempotency._sql.sql_text import Writes, text_of
from pg_idempotency.log import warn_once

MAY_SET = re.compile(r"\b(RE)?SET\b|set_config", re.IGNORECASE)  # quicker than reading the SQL
ONLY_CALLS = re.compile(r"\s*(?:SELECT|CALL)\s+([\w.]+)\s*\((?!.*\bFROM\b)", re.I | re.DOTALL)
UNKNOWN_FUNCTION = (
    "was called in a session that the package had to commit, so that session goes on in another "
    "connection. If the function sets a tenant or a role, the handler runs without it. Send SET or "
    "set_config() instead, call the function in an after_begin listener, or use atomic=False."
)


@dataclasses.dataclass
class Settings:
    """The statements that have set something in the transaction of a session."""

    engine: Any
    statements: list[tuple[str, Any]] = dataclasses.field(default_factory=list)  # with parameters
    function: str | None = None  # that may have set something, but must not run twice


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


@contextlib.contextmanager
def keeping_settings() -> Iterator[None]:
    """Encloses a request. A session can outlive it, but its tenant must not."""
    token = _interrupted.set({})
    try:
        yield
    finally:
        _interrupted.reset(token)


def share_open_sessions() -> None:
    """The dependencies and the handler of one request can run in different contexts."""
    _open.set(OpenSessions(weakref.WeakKeyDictionary(), is_shared=True))


def note_open_session(session: Any, connection: Any) -> None:
    sessions = _open.get()
    if sessions is None or not sessions.is_shared:
        # Other requests may have copied this context, so it gets a collection of its own.
        sessions = OpenSessions(weakref.WeakKeyDictionary(sessions.in_order if sessions else {}))
        _open.set(sessions)
    sessions.in_order.pop(session, None)
    sessions.in_order[session] = _by_connection[connection] = Settings(connection.engine)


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
    names = {setting.name for setting in text.settings} - {"transaction", "constraints"}
    if names and text.writes is not Writes.YES:
        settings.statements.append((sql, parameters))


def restore_settings(session: Any, connection: Any) -> None:
    """Call this when a session begins. It goes on as if we had not ended its transaction."""
    settings = (_interrupted.get() or {}).get(session)
    if settings is not None and settings.engine is connection.engine:
        for sql, parameters in settings.statements:
            connection.exec_driver_sql(sql, parameters).close()


def end_open_sessions(commit: bool) -> None:
    """After a commit, the handler can still use the objects that they have loaded."""
    sessions, interrupted = _open.get(), _interrupted.get()
    for session, settings in reversed(list(sessions.in_order.items() if sessions else ())):
        if not session.in_transaction():
            continue
        if interrupted is not None and settings.statements:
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
