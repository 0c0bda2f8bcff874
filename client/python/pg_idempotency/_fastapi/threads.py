"""Limits how many FastAPI requests use worker threads, if the engine is synchronous.

A request keeps its connection while it waits for its next thread. If all threads were waiting for a
connection, the requests that have a connection could not go on. So a request may have to wait
before it begins, but it never waits for the thread that ends its transaction.
"""

import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

from anyio import CapacityLimiter, to_thread
from anyio.lowlevel import RunVar

_requests: RunVar[CapacityLimiter] = RunVar("pg_idempotency_requests")
_beginnings: RunVar[CapacityLimiter] = RunVar("pg_idempotency_beginnings")


@contextlib.asynccontextmanager
async def admitted() -> AsyncIterator[None]:
    """Admits as many requests as Starlette has threads, so that each one always gets a thread."""
    limiter, borrower = _limiter_of(_requests), object()
    await limiter.acquire_on_behalf_of(borrower)
    try:
        yield
    finally:
        limiter.release_on_behalf_of(borrower)


def has_spare_slot() -> bool:
    """Whether half of the slots of admitted() stay free if a request takes one right now."""
    limiter = _limiter_of(_requests)
    return limiter.borrowed_tokens + 1 <= limiter.total_tokens / 2


async def run_to_begin(function: Callable[..., Any], *arguments: Any) -> Any:
    """Runs a function that waits for a connection, and leaves Starlette's threads to others."""
    return await to_thread.run_sync(function, *arguments, limiter=_limiter_of(_beginnings))


async def run_at_once(function: Callable[..., Any], *arguments: Any) -> Any:
    """Runs a function of a request that has its connection. The pool limits their number."""
    return await to_thread.run_sync(function, *arguments, limiter=CapacityLimiter(1))


def _limiter_of(variable: RunVar[CapacityLimiter]) -> CapacityLimiter:
    """Each event loop has its own. It is as large as Starlette's, which applications can change."""
    size = to_thread.current_default_thread_limiter().total_tokens
    try:
        limiter = variable.get()
    except LookupError:
        limiter = CapacityLimiter(size)
        variable.set(limiter)
    if limiter.total_tokens != size:
        limiter.total_tokens = size
    return limiter
