"""With own commits, lets FastAPI's dependencies that yield end after the response is sent.

That is when they end in a request without a key.
"""

import contextlib
from typing import Any

from pg_idempotency._exchange.handler import Handling
from pg_idempotency._own_commits.watcher import current_watcher, watched_by


class LateTeardown:
    """Takes the dependencies from our stack. Make it while the handler is still watched.

    They can commit after the response, so it also holds the hooks back until they have ended.
    """

    def __init__(
        self,
        stack: contextlib.AsyncExitStack,
        outer_stack: contextlib.AsyncExitStack,
        handling: Handling[Any],
        status: int,
    ) -> None:
        watcher = current_watcher()
        assert watcher is not None
        self._watcher = watcher
        self._dependencies = stack.pop_all()
        self._outer_stack = outer_stack
        self._handling = handling
        self._is_success = status < 400
        self._hooks = handling.attempt.hooks
        self._hooks.hold()
        # If so, the key needs its mark now, so that no retry repeats those hooks.
        self.has_work_left = self._is_success and not self._hooks.is_empty

    def hand_over(self) -> None:
        """Call this when we have the response, or after an exception. FastAPI then ends them."""
        self._outer_stack.push_async_exit(self._run_hooks)
        self._outer_stack.enter_context(watched_by(self._watcher))  # after a 5xx it is still active
        self._outer_stack.push_async_exit(self._dependencies)

    async def _run_hooks(
        self, kind: object, error: BaseException | None, traceback: object
    ) -> None:
        if error is None and self._is_success:
            self._hooks.release()
            await self._handling.run_hooks()
