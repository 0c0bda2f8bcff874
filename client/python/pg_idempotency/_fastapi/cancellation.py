"""Passes the cancellation of a request on to a FastAPI application, through AnyIO or asyncio.

A cancellation by AnyIO waits for threads and for shielded code, such as the end of a dependency.
Task.cancel() interrupts such code, and before AnyIO 4.17 leaves a thread behind. So we must not use
Task.cancel() for a request that AnyIO has cancelled.
"""

import asyncio
import contextlib
from collections.abc import Iterator

from anyio import CancelScope
from anyio.lowlevel import checkpoint_if_cancelled

from pg_idempotency._servers.hang_ups import Cancellation


class AnyIOCancellation(Cancellation):
    def __init__(self) -> None:
        self._scope = CancelScope()
        self._has_returned = False

    @contextlib.contextmanager
    def scope(self) -> Iterator[None]:
        with self._scope:
            yield
            self._has_returned = True

    async def pass_on(self, task: asyncio.Task[None]) -> bool:
        if not await _is_in_cancelled_scope():
            return await super().pass_on(task)
        self._scope.cancel()
        with CancelScope(shield=True):
            await task
        return not self._has_returned  # or the timeout would send a second response


async def _is_in_cancelled_scope() -> bool:
    """current_effective_deadline() would say so only since AnyIO 3.7."""
    try:
        await checkpoint_if_cancelled()
    except asyncio.CancelledError:
        return True
    return False
