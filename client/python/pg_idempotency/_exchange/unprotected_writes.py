"""Tells the operator why a write with a key was not protected. Adapters add their remedies."""

from __future__ import annotations

from typing import Callable

from pg_idempotency.keys import identifies, is_empty
from pg_idempotency.log import RequestLog

LATE_USER = (
    "got an Idempotency-Key, which had no effect, because its user was known only after the "
    "package had called principal(). So a retry writes again. {remedy} If this route is a login, "
    "give it the rule exclude."
)
NEVER_MET = (
    "succeeded with an Idempotency-Key, but never met the package, so a retry runs it again. "
    "{cause_and_remedy} If it needs no protection, give it the rule exclude."
)
# For a route that may be protected. The rule exclude would end that for all of its requests.
ANSWERED_EARLY = (
    "succeeded with an Idempotency-Key, but never met the package, so a retry runs it again. "
    "{cause_and_remedy} If that code only turns the request away, as with a redirect to a login, "
    "nothing is wrong."
)
DECORATOR_NOT_REACHED = ANSWERED_EARLY.format(
    cause_and_remedy="Other code responded before the decorator idempotent had run. Put idempotent "
    "above that code, and below the authentication."
)


class MissingUser:
    """The two warnings about a key for which principal() has found no user."""

    def __init__(self, of_visitor: str, of_late_user: str) -> None:
        self._of_visitor = of_visitor
        self._of_late_user = of_late_user

    def needs_second_question(self, log: RequestLog, status: int) -> bool:
        """Whether to call principal() again after the handler, which may have found the user."""
        return status <= 303 and not log.has_warned(self._of_late_user)

    def warn(self, log: RequestLog, second_answer: object = None) -> None:
        """We stop asking after a late user, so we cannot tell that route's visitors any more."""
        if second_answer is not None:
            log.warn(self._of_late_user)
        elif not log.has_warned(self._of_late_user):
            log.warn(self._of_visitor)

    def ask_and_warn(self, log: RequestLog, status: int, principal: Callable[[], object]) -> None:
        """For a principal() that is not asynchronous."""
        try:
            answer = user_in(principal()) if self.needs_second_question(log, status) else None
        except Exception:  # the handler has responded, and a warning must not change that
            answer = None
        self.warn(log, answer)


def user_in(answer: object) -> object:
    """Takes the result of principal(). Returns None if it is no id of a user."""
    return answer if identifies(answer) and not is_empty(answer) else None


def is_clear_success(status: int) -> bool:
    """For a response of a middleware, whose 301 or 302 usually leads to a login or to HTTPS."""
    return 200 <= status < 300 or status == 303
