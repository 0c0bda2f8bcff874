"""Chooses how to mark the key for a handler's statement: with its commit, before it, or not."""

import enum
import re

from pg_idempotency._sql.sql_text import Text, Writes

# These have the same effect between BEGIN and COMMIT.
WRAPPABLE = re.compile(r"[(\s]*(SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|VALUES|TABLE|EXPLAIN)\b")
WITHOUT_EFFECT = re.compile(
    r"(SET|RESET|SHOW|LISTEN|UNLISTEN|SAVEPOINT|RELEASE|ROLLBACK|LOCK|DEALLOCATE|DISCARD)\b"
)
# The server sends a notification and fills a held cursor during COMMIT, after it has been asked
# whether the transaction has written.
ACTS_AT_COMMIT = re.compile(r"\ANOTIFY\b|\bPG_NOTIFY\b|\ADECLARE\b.*\bWITH\s+HOLD\b", re.DOTALL)


class Call(enum.Enum):
    """The way in which the driver sends a text."""

    SINGLE = enum.auto()
    HELD_CURSOR = enum.auto()  # on the server, and it outlives its transaction
    BULK = enum.auto()  # with many sets of parameters, or as a stream


class Treatment(enum.Enum):
    UNTOUCHED = enum.auto()  # it has no effect, or the commit of the handler will follow
    WRAP = enum.auto()  # in a transaction of ours
    MARK_FIRST = enum.auto()


def treatment_of(text: Text, call: Call, is_autocommit: bool) -> Treatment:
    if text.begins_transaction or text.ends_transaction:
        return Treatment.MARK_FIRST  # the driver does not know what commits from here on
    if any(ACTS_AT_COMMIT.search(statement) for statement in text.statements):
        return Treatment.MARK_FIRST
    if call is Call.HELD_CURSOR:
        # Django fills the choices of a form with one. A mark would spend the key of that form.
        return Treatment.UNTOUCHED if is_plain_read(text) else Treatment.MARK_FIRST
    if not is_autocommit:
        return Treatment.UNTOUCHED
    if all(WITHOUT_EFFECT.match(statement) for statement in text.statements):
        return Treatment.UNTOUCHED
    if call is Call.SINGLE and _is_wrappable(text):
        return Treatment.WRAP
    return Treatment.MARK_FIRST


def is_plain_read(text: Text) -> bool:
    """Whether it is a query that calls no function. It can still write through a view."""
    return _is_wrappable(text) and text.writes is Writes.NO and not text.locks_rows


def _is_wrappable(text: Text) -> bool:
    return len(text.statements) == 1 and bool(WRAPPABLE.match(text.statements[0]))
