"""The sessions of SQLAlchemy that a request has begun outside of our transaction.

Its authentication has some, and so does a handler between its steps.
"""

from __future__ import annotations

import contextvars
import dataclasses
import weakref
from typing import Any


@dataclasses.dataclass
class OpenSessions:
    in_order: weakref.WeakKeyDictionary[Any, None]  # the latest one last
    is_shared: bool = False  # by all contexts of one request


_open: contextvars.ContextVar[OpenSessions | None] = contextvars.ContextVar(
    "sessions", default=None
)


def share_open_sessions() -> None:
    """The dependencies and the handler of one request can run in different contexts."""
    _open.set(OpenSessions(weakref.WeakKeyDictionary(), is_shared=True))


def note_open_session(session: Any) -> None:
    sessions = _open.get()
    if sessions is None or not sessions.is_shared:
        # Other requests may have copied this context, so it gets a collection of its own.
        sessions = OpenSessions(weakref.WeakKeyDictionary(sessions.in_order if sessions else {}))
        _open.set(sessions)
    sessions.in_order.pop(session, None)
    sessions.in_order[session] = None


def end_open_sessions(commit: bool) -> None:
    """After a commit, the handler can still use the objects that they have loaded."""
    sessions = _open.get()
    for session in reversed(list(sessions.in_order if sessions else ())):
        if not session.in_transaction():
            continue
        expires, session.expire_on_commit = session.expire_on_commit, False
        try:
            if commit:
                session.commit()
            else:
                session.rollback()
        finally:
            session.expire_on_commit = expires
