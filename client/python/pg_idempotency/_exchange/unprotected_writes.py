"""The warnings that tell the operator why a write with a key was not protected.

Each adapter fills in the cause and the remedy for its framework.
"""

from collections.abc import Callable

from pg_idempotency._base.keys import identifies, is_empty
from pg_idempotency._base.log import RequestLog

LATE_USER = (
    "got an Idempotency-Key, which had no effect, because its user was known only after the "
    "package had called principal(). So a retry writes again. {remedy} If this route is a login, "
    "give it the rule exclude."
)
PACKAGE_NOT_REACHED = (
    "succeeded with an Idempotency-Key, but never met the package, so a retry runs it again. "
    "{cause_and_remedy} If it needs no protection, give it the rule exclude."
)
# For a route whose other requests may be protected. This text does not suggest the rule exclude,
# because that rule would end the protection for all requests of the route.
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
    """Chooses the warning for a request that has a key, but no user according to principal().

    Either the caller is a visitor, or the application authenticated only after we had called
    principal(). We call the second case a late user, and detect it by calling principal() again.
    """

    def __init__(self, of_visitor: str, of_late_user: str) -> None:
        self._of_visitor = of_visitor
        self._of_late_user = of_late_user

    def needs_second_call(self, log: RequestLog, status: int) -> bool:
        """Whether to call principal() again after the handler, which may have authenticated."""
        return status <= 303 and not log.has_warned(self._of_late_user)

    def warn(self, log: RequestLog, late_user: object = None) -> None:
        """Warns of a late user if the second call of principal() found one, or else of a visitor.

        Once a route has had a late user, we no longer call principal() twice for it. We then cannot
        recognize its visitors, so we do not warn of them.
        """
        if late_user is not None:
            log.warn(self._of_late_user)
        elif not log.has_warned(self._of_late_user):
            log.warn(self._of_visitor)

    def ask_and_warn(self, log: RequestLog, status: int, principal: Callable[[], object]) -> None:
        """Calls a synchronous principal() again if that is needed, and logs the right warning."""
        try:
            answer = user_in(principal()) if self.needs_second_call(log, status) else None
        except Exception:  # the handler has responded, and a warning must not change that
            answer = None
        self.warn(log, answer)


def user_in(answer: object) -> object:
    """Returns the result of principal() if it is the id of a user, or else None."""
    return answer if identifies(answer) and not is_empty(answer) else None


def is_clear_success(status: int) -> bool:
    """Whether a status means success even if a middleware has sent it.

    301 and 302 do not count, because a middleware usually sends them to lead to a login or HTTPS.
    """
    return 200 <= status < 300 or status == 303
