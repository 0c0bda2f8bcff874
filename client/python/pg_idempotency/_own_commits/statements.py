"""Chooses how to mark the key for a handler's statement: with its commit, before it, or not."""

import enum

from pg_idempotency._sql.sql_text import Text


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
    if text.acts_at_commit:
        return Treatment.MARK_FIRST
    if call is Call.HELD_CURSOR:
        # Django fills the choices of a form with one. A mark would spend the key of that form.
        return Treatment.UNTOUCHED if text.is_plain_read else Treatment.MARK_FIRST
    if not is_autocommit:
        return Treatment.UNTOUCHED
    if text.is_without_effect:
        return Treatment.UNTOUCHED
    if call is Call.SINGLE and text.is_wrappable:
        return Treatment.WRAP
    return Treatment.MARK_FIRST
