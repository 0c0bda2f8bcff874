"""The object that a handler finds as request.idempotency, and other code through current()."""

import contextvars
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Protocol

_current: contextvars.ContextVar[Idempotency | None]
_current = contextvars.ContextVar("idempotency", default=None)


class _Exchange(Protocol):
    """The members of exchange.Exchange that the class Idempotency below calls and documents."""

    @property
    def correlation_id(self) -> str:
        """Implements Idempotency.correlation_id."""

    def derived_key(self, purpose: str) -> str:
        """Implements Idempotency.key()."""

    def step(self, name: str, function: Callable[[], object]) -> object:
        """Implements Idempotency.step()."""

    def note_secret(self) -> None:
        """Implements Idempotency.one_time_secret()."""

    def add_hook(self, hook: Callable[[], object]) -> None:
        """Implements Idempotency.on_commit()."""

    def mark_effect(self) -> object:
        """Marks the key, so that a retry does not run the handler. See the public method below."""


class Idempotency:
    """The type of request.idempotency, which gives a handler hooks, steps and derived keys."""

    def __init__(self, exchange: _Exchange) -> None:
        self._exchange = exchange

    @property
    def attempt(self) -> int:
        """Always 1, because a handler runs once per request."""
        return 1

    @property
    def correlation_id(self) -> str:
        """The header Correlation-Id, or a new UUID. It appears in the log and in our errors."""
        return self._exchange.correlation_id

    def key(self, purpose: str) -> str:
        """A key for a call to another service, such as key('charge') for a payment provider.

        The result is the same in every retry of this request. If the request has no
        Idempotency-Key, each call returns a new random key.
        """
        return self._exchange.derived_key(purpose)

    def step(self, name: str, function: Callable[[], Any]) -> Any:
        """Runs a function in a transaction of its own, and returns its result, which must be JSON.

        In a retry, a step that has committed returns its stored result. The handler needs the
        decorator in_steps. In a coroutine of FastAPI, await the step. The function can then be a
        coroutine function too.
        """
        return self._exchange.step(name, function)

    def mark_effect(self) -> Any:
        """With own commits, call this before an effect that we cannot see, such as a charge.

        A retry then never runs the handler again. If a retry has already taken the key over, this
        method raises the database error IK008. The method does nothing if the request has no key,
        or if the route runs in one transaction. In a coroutine of FastAPI, await the call.
        """
        return self._exchange.mark_effect()

    def one_time_secret(self) -> None:
        """Says that the response has a secret to be shown only once. A retry then gets a 409."""
        self._exchange.note_secret()

    def on_commit(self, function: Callable[[], object]) -> None:
        """Calls a function after the commit, for jobs and emails.

        The function is not called if the handler raises an exception or responds with an error, and
        it is never called twice. After a crash it may not be called at all. A function that is
        added in a step is called when that step commits. A function that a thread or a task adds
        after the commit starts at once.
        """
        self._exchange.add_hook(function)


def current() -> Idempotency | None:
    """request.idempotency for code that has no request at hand, such as a model or a signal.

    Returns None outside of a handler, and for GET, HEAD and OPTIONS.
    """
    return _current.get()


def as_current(idempotency: Idempotency) -> AbstractContextManager[object]:
    """Enter the result at once."""
    return _current.set(idempotency)
