"""The HTTP header Idempotency-Key, in the same PostgreSQL transaction as the operation itself.

Use one of the modules django, fastapi and flask.
"""
import collections
from typing import Any, Callable, TypeVar

__version__ = '1.3.0'

Event = collections.namedtuple('Event', 'kind action status detail')
Event.__doc__ = """One thing that happened to a request, for metrics. It never contains a key or a body.

kind: started, replayed, refused, stored, not_stored, retried, in_doubt or failed.
"""

Handler = TypeVar('Handler', bound=Callable[..., Any])


def in_steps(handler: Handler) -> Handler:
    """A decorator for a handler that calls other services. It runs without a transaction, and its steps have their own: request.idempotency.step."""
    setattr(handler, 'in_steps', True)
    return handler


# Functions that get each Event. They run in the thread of the request, so they must be quick.
observers = []
