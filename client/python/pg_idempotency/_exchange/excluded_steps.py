"""Runs the steps of a handler on an excluded route. Each is a transaction, and nothing is stored.

These steps call none of our SQL functions, so the rule exclude also helps if the functions are
missing or the role may not call them.
"""

import contextvars
import json
from collections.abc import Awaitable, Callable

from pg_idempotency._base.failure import DatabaseFailure, Doomed
from pg_idempotency._base.log import RequestLog
from pg_idempotency._exchange.handler import LOST_SESSION, Handling
from pg_idempotency._exchange.hooks import Hooks
from pg_idempotency._exchange.keyed_transaction import run_in
from pg_idempotency._exchange.messages import FrameworkResponse
from pg_idempotency._exchange.runner import Runner

Work = Callable[[], Awaitable[str]]  # returns the result of a step in JSON

_is_in_step = contextvars.ContextVar("is_in_step", default=False)


class ExcludedSteps[R: FrameworkResponse]:
    def __init__(self, handling: Handling[R]) -> None:
        self._handling = handling
        self._database = handling.database

    async def run(self, name: str, function: Callable[[], object], runner: Runner) -> object:
        log, hooks = self._handling.log.for_step(name), Hooks()

        async def work() -> str:
            token = _is_in_step.set(True)
            try:
                with self._handling.collecting(hooks):
                    return json.dumps(await runner.call_step(function))
            finally:
                _is_in_step.reset(token)

        substitute = self._database.substitute_transaction()
        if substitute is None:
            result = await self._commit(work, hooks, runner, log)
        else:
            with substitute:
                result = await work()
        if _is_in_step.get() and self._database.has_connection_per_thread:
            hooks.move_to(self._handling.hooks_of_caller())  # this step was only a savepoint
        else:
            await hooks.run(runner, log)
        return json.loads(result)

    async def _commit(self, work: Work, hooks: Hooks, runner: Runner, log: RequestLog) -> str:
        if self._database.has_lost_session:
            raise log.doom(LOST_SESSION)
        transaction = self._database.transaction(log)
        try:
            await runner.begin(transaction.open_step_without_key)
            result = await run_in(transaction, work)
            await runner.query(transaction.close_step_without_key)
            await runner.query(transaction.commit)
        except DatabaseFailure as failure:
            raise failure.error  # the handler gets the error of its driver
        except Doomed as error:
            log.report_doom(error)
            raise
        finally:
            await runner.clean_up(transaction.end)
        hooks.put_first(transaction.hooks)
        return result
