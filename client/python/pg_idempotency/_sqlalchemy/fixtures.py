"""Recognizes SQLAlchemy's usual test fixture, which joins sessions into a transaction of its own.

That transaction never commits, so no response may wait for it. A middleware can join sessions in
the same way, but it begins its transaction during the request.
"""

import contextvars
import weakref
from typing import Any

in_request = contextvars.ContextVar("in_request", default=False)

# The connections whose transaction began outside of a request, and whether a session has joined.
_is_joined: weakref.WeakKeyDictionary[Any, bool] = weakref.WeakKeyDictionary()


def note_begin(connection: Any) -> None:
    """A listener for the event begin of an engine."""
    if in_request.get():
        _is_joined.pop(connection, None)
    else:
        _is_joined[connection] = False


def note_session(session: Any, connection: Any) -> None:
    """Call this when a session begins to use a connection."""
    if connection in _is_joined and (in_request.get() or session.bind is connection):
        _is_joined[connection] = True


def is_of_fixture(connection: Any) -> bool:
    return _is_joined.get(connection, False)
