"""The object that a handler finds as request.idempotency, and other code through current()."""

from __future__ import annotations

import contextlib
import contextvars
from typing import Any, Callable, Iterator, Protocol

_current: contextvars.ContextVar[Idempotency | None]
_current = contextvars.ContextVar("idempotency", default=None)


class _Exchange(Protocol):
    """The part of exchange.py that a handler can reach. Idempotency describes each member."""

    @property
    def attempt_number(self) -> int:
        """For attempt."""

    @property
    def correlation_id(self) -> str:
        """For correlation_id."""

    def derived_key(self, purpose: str) -> str:
        """For key()."""

    def step(self, name: str, function: Callable[[], object]) -> object:
        """For step()."""

    def note_secret(self) -> None:
        """For one_time_secret()."""

    def add_hook(self, hook: Callable[[], object]) -> None:
        """For on_commit()."""

    def mark_effect(self) -> object:
        """For mark_effect()."""


class Idempotency:
    """The part of a request that its handler can use."""

    def __init__(self, exchange: _Exchange) -> None:
        self._exchange = exchange

    @property
    def attempt(self) -> int:
        """1 in the first run of the handler, and 2 if it runs again after a conflict."""
        return self._exchange.attempt_number

    @property
    def correlation_id(self) -> str:
        """The header Correlation-Id, or a new UUID. The log and the problem documents have it."""
        return self._exchange.correlation_id

    def key(self, purpose: str) -> str:
        """A key for a call to another service, such as key('charge') for a payment provider.

        It is the same in every attempt and every retry of this request. Without an
        Idempotency-Key it is a new one each time.
        """
        return self._exchange.derived_key(purpose)

    def step(self, name: str, function: Callable[[], Any]) -> Any:
        """Runs a function in a transaction of its own, and returns its result, which must be JSON.

        A retry gets the stored result. The handler needs the decorator in_steps. In a coroutine of
        FastAPI, await the step. Its function can be a coroutine too.
        """
        return self._exchange.step(name, function)

    def mark_effect(self) -> Any:
        """With own commits, call it before an effect that the package cannot see, such as a charge.

        A retry then never runs the handler again. If one has taken the key over, it raises the
        error IK008 of the database. It does nothing without a key or in one transaction. In a
        coroutine of FastAPI, await it.
        """
        return self._exchange.mark_effect()

    def one_time_secret(self) -> None:
        """The response has a secret that is shown only once. A retry gets a 409 that says so."""
        self._exchange.note_secret()

    def on_commit(self, function: Callable[[], object]) -> None:
        """Calls a function after the commit, for jobs and emails.

        It never runs for an error, and never twice. After a crash it may not run at all. In a
        step, it runs when that step commits. If a thread or a task adds it after the commit, it
        starts at once.
        """
        self._exchange.add_hook(function)


def current() -> Idempotency | None:
    """request.idempotency for code that has no request at hand, such as a model or a signal.

    Returns None outside of a handler, and for GET, HEAD and OPTIONS.
    """
    return _current.get()


@contextlib.contextmanager
def as_current(idempotency: Idempotency) -> Iterator[None]:
    token = _current.set(idempotency)
    try:
        yield
    finally:
        _current.reset(token)
