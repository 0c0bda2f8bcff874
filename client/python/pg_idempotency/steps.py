"""The steps of one request. Each is a short keyed transaction whose result is stored."""

from __future__ import annotations

import contextvars
import json
from typing import Any, Callable, ContextManager

from pg_idempotency._exchange.keyed_transaction import Attempt, KeyedTransaction, Outcome
from pg_idempotency._exchange.keyed_transaction import Unavailable, run_hooks, unavailable
from pg_idempotency._exchange.messages import Response
from pg_idempotency._exchange.runner import Runner
from pg_idempotency.failure import Doomed
from pg_idempotency.log import RequestLog
from pg_idempotency.store import Facts, Members
from pg_idempotency.transaction import Database, State

_running: contextvars.ContextVar[tuple[Steps, Attempt] | None]
_running = contextvars.ContextVar("step", default=None)


class Stopped(Exception):
    """A step could not run. The client gets the response that says why, even if you catch this."""


class Steps:
    def __init__(
        self,
        database: Database,
        log: RequestLog,
        request: Members,
        before_first_run: Callable[[], Callable[[], bool]],
        unless_timed_out: Callable[[], ContextManager[None]],
    ) -> None:
        self._database = database
        self._log = log
        self._request = request
        self._before_first_run = before_first_run
        self._unless_timed_out = unless_timed_out
        self._names: set[str] = set()
        self.has_effect = False  # a step has committed, now or for an earlier retry
        self.refusal: Response | None = None
        self.doom: Doomed | None = None

    def running_attempt(self) -> Attempt | None:
        """That of the step which the caller is in. A task can outlive the step that started it."""
        running = _running.get()
        if running is None or running[0] is not self:
            return None
        attempt = running[1]
        return attempt if attempt.transaction and attempt.transaction.state is State.LENT else None

    async def run(self, name: str, function: Callable[[], Any], runner: Runner) -> Any:
        self._admit(name)
        log = RequestLog(f"{self._log.action} {name}", self._log.correlation_id)

        async def operation(attempt: Attempt) -> Facts:
            token = _running.set((self, attempt))
            try:
                with self._unless_timed_out():
                    attempt.result = json.dumps(await runner.call_step(function)).encode()
            finally:
                _running.reset(token)
            return Facts({}, attempt.result)

        members = {**self._request, "step": name}
        may_run_again = self._before_first_run()
        transaction = KeyedTransaction(self._database, runner, log, members, may_run_again)
        try:
            outcome = await transaction.run(operation)
            return await self._result_of(outcome, runner, log)
        except Unavailable as error:
            raise self._stop(log, unavailable(log, error)) from error
        except Doomed as doom:
            self.doom = self.doom or doom
            raise
        finally:
            if self._database.has_connection_per_thread:
                self._database.release_connection()

    def _admit(self, name: str) -> None:
        """Raises an error if a step must not run. The handler may have caught an earlier one."""
        if self.refusal is not None:
            raise Stopped(f"The step {name} does not run, because an earlier one could not.")
        if name in self._names and self.doom is None:
            self.doom = Doomed(
                f"The step name {name!r} is used twice, so the second step would get the result of "
                "the first one. Give each step its own name, for example with the id of its item."
            )
        if self.doom is not None:
            raise self.doom
        self._names.add(name)

    async def _result_of(self, outcome: Outcome, runner: Runner, log: RequestLog) -> Any:
        reply, attempt = outcome
        if reply.next == "send":
            log.report("refused", reply.status)
            raise self._stop(log, reply.response())
        self.has_effect = True
        outer = self.running_attempt()
        if not outcome.has_committed:
            log.report("replayed", reply.status)
        elif outer is not None and self._database.has_connection_per_thread:
            outer.hooks += attempt.hooks  # this step was a savepoint, and commits with that one
        else:
            await run_hooks(attempt.hooks, runner, log)
        return json.loads(reply.body or attempt.result or b"null")

    def _stop(self, log: RequestLog, refusal: Response) -> Stopped:
        self.refusal = self.refusal or refusal
        return Stopped(f"{log.action} could not run. The client gets the status {refusal.status}.")
