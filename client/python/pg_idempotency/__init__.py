"""The HTTP header Idempotency-Key, with the keys in the application's own PostgreSQL database.

Use one of the modules django, fastapi and flask.
"""

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from pg_idempotency._base.context import Idempotency, current
from pg_idempotency._base.installation import install

__all__ = ["Event", "Handler", "Idempotency", "current", "in_steps", "install", "observers"]
__version__ = "2.0.0"


class Event(NamedTuple):
    """One thing that happened to a request, for metrics. It never contains a key or a body.

    kind: started, replayed, refused, stored, not_stored, retried, in_doubt or failed.
    detail: for refused, the code of the problem. For failed, the reason, which is exactly
    outcome_unknown if retries are refused until somebody releases or resolves the key, and
    lost_key if the key was settled or lost while its handler was running.
    """

    kind: str
    action: str
    status: int | None
    detail: str | None


Handler = TypeVar("Handler", bound=Callable[..., Any])


def in_steps(handler: Handler) -> Handler:
    """A decorator for a handler that calls other services.

    The handler runs without a transaction. Each of its calls of request.idempotency.step() has a
    transaction of its own.
    """
    setattr(handler, "in_steps", True)
    return handler


# Functions that get each Event. They run in the thread of the request, so they must be quick.
observers: list[Callable[[Event], object]] = []
