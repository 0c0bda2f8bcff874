"""Warns if the options atomic or transaction_without_key are left at their default.

That default, True, can harm an application.
"""

import enum

from pg_idempotency._base.log import warn_once

ATOMIC_BY_DEFAULT = (
    "runs each request with a key in one transaction. That can harm code which was not written for "
    "it: an error response undoes a count of failed logins, jobs start before their rows are "
    "visible, and locks last longer. Set {option}False, and give the rule atomic: True to routes "
    "whose code you have read. Or set {option}True to keep this without a warning."
)
TRANSACTION_BY_DEFAULT = (
    "runs requests without a key in one transaction too, so an error response undoes their writes, "
    "even a count of failed logins. Set transaction_without_key=False to leave them alone. Or set "
    "transaction_without_key=True to keep this without a warning."
)


class Unchosen(enum.Enum):
    """The default of an option that is True, and warns until the user passes a value."""

    TRUE = enum.auto()


def chosen_atomic(atomic: bool | Unchosen, option: str = "atomic=") -> bool:
    """option is what the user writes in front of the value."""
    if atomic is not Unchosen.TRUE:
        return atomic
    warn_at_start(ATOMIC_BY_DEFAULT.format(option=option))
    return True


def chosen_transaction_without_key(choice: bool | Unchosen, has_atomic_route: bool) -> bool:
    """Routes with own commits ignore this option, so they need no choice."""
    if choice is Unchosen.TRUE and has_atomic_route:
        warn_at_start(TRANSACTION_BY_DEFAULT)
    return bool(choice)


def warn_at_start(text: str) -> None:
    """Logs a warning once per process."""
    warn_once("pg_idempotency", text)
