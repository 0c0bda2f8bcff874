"""Runs a handler in steps. Each step is a short keyed transaction whose result is stored."""

import contextvars
import json
from collections.abc import Callable

from pg_idempotency._base.failure import Doomed
from pg_idempotency._base.log import RequestLog
from pg_idempotency._exchange.handler import LOST_SESSION, Attempt, Ending, Handler, Handling
from pg_idempotency._exchange.handler import Outcome, Unavailable, unavailable
from pg_idempotency._exchange.keyed_transaction import KeyedTransaction
from pg_idempotency._exchange.messages import FrameworkResponse, HandlerResponse, OwnResponse
from pg_idempotency._exchange.messages import response_in
from pg_idempotency._exchange.runner import Runner
from pg_idempotency._exchange.sealed_request import SealedRequest
from pg_idempotency._store.store import Facts
from pg_idempotency._transaction.transaction import State

# The Steps object and the attempt of the step that the current code runs in, or None.
_running: contextvars.ContextVar[tuple[object, Attempt[bytes]] | None]
_running = contextvars.ContextVar("step", default=None)


class Stopped(Exception):
    """A step could not run. The client gets our error response, even if you catch this."""


class Steps[R: FrameworkResponse]:
    """The steps of one request. Between two steps, the handler has no transaction."""

    def __init__(self, handling: Handling[R], request: SealedRequest) -> None:
        self._handling = handling
        self._database = handling.database
        self._log = handling.log
        self._request = request
        self._names: set[str] = set()
        # Whether a step has committed, in this request or in an earlier request with the same key.
        self._has_effect = False
        self._commit_forbidden: Doomed | None = None
        self.has_begun = False  # the key was free, so the handler has started
        self.refusal: OwnResponse | None = None

    async def run_handler(self, handler: Handler[R]) -> Outcome[HandlerResponse[R]] | OwnResponse:
        """Runs the handler if the key is free, stores its response, and returns the outcome.

        If a step could not run, or an exception leaves the result in doubt, nothing is stored, and
        the method returns our own error response instead.
        """
        asked = await self._transaction_of_request().ask()
        if asked.ending is not Ending.FREE:
            return asked
        self._release_connection()
        self._handling.attempt = Attempt(claim=asked.attempt.claim)
        self.has_begun = True
        try:
            response = await handler()
        except Exception as error:
            if (
                self._commit_forbidden is None
                and self.refusal is None
                and not isinstance(error, Stopped)
            ):
                raise
        if self._commit_forbidden is not None:
            raise self._commit_forbidden
        if self.refusal is not None:
            return self._handling.for_client(self.refusal)
        if response.error is not None and _ends_retries(response.status):
            detail = "The outcome is not known yet. Retry later with the same key."
            return unavailable(self._log, response.error, detail)
        return await self._store(response)

    def _running_attempt(self) -> Attempt[bytes] | None:
        """The attempt of the step that the caller runs in, or None if no such step is running.

        A task can outlive the step that started it, so we also check the step's transaction.
        """
        running = _running.get()
        if running is None or running[0] is not self:
            return None
        attempt = running[1]
        return attempt if attempt.transaction and attempt.transaction.state is State.LENT else None

    async def run(self, name: str, function: Callable[[], object], runner: Runner) -> object:
        self._admit(name)
        log = self._log.for_step(name)
        errors_of_function: list[Exception] = []
        outer = self._running_attempt()
        outer_key = outer and _member_of_claim(outer, "step_key")

        async def operation(attempt: Attempt[bytes]) -> Facts:
            token = _running.set((self, attempt))
            try:
                with self._handling.unless_timed_out(), self._handling.collecting(attempt.hooks):
                    attempt.result = json.dumps(await runner.call_step(function)).encode()
            except Exception as error:
                errors_of_function.append(error)
                raise
            finally:
                _running.reset(token)
            return self._request.facts_of_step(name, attempt.result).adding(resource_id=outer_key)

        transaction: KeyedTransaction[bytes]
        transaction = KeyedTransaction(self._database, runner, log, self._request, step=name)
        try:
            outcome = await transaction.run(operation)
            result = await self._result_of(outcome, runner, log)
            if self._database.has_lost_session:
                # The connection broke during the step's COMMIT, and we read the result on a new
                # connection. The handler must not go on there, because the new connection lacks
                # what earlier code has set on the old one, such as a tenant.
                raise Unavailable(LOST_SESSION)
            return result
        except Unavailable as error:
            raise self._stop(log, unavailable(log, error)) from error
        except Doomed as error:
            self._commit_forbidden = self._commit_forbidden or error
            raise
        except Exception as error:
            if error not in errors_of_function:
                log.note_error_for_handler(error)
            raise
        finally:
            self._release_connection()

    async def _store(self, response: HandlerResponse[R]) -> Outcome[HandlerResponse[R]]:
        """Stores the handler's response, in a separate transaction after the last step."""
        outside = self._handling.attempt

        async def operation(attempt: Attempt[HandlerResponse[R]]) -> Facts:
            attempt.hooks, attempt.has_secret = outside.hooks, outside.has_secret
            facts = self._handling.finish(self._request, attempt, response)
            if facts.is_error:
                facts = Facts(facts.members | {"steps": list(self._names)}, facts.body)
            is_resumed = _member_of_claim(outside, "has_steps")
            return facts.adding(has_effect=self._has_effect, resumed=is_resumed)

        await self._handling.runner.query(self._database.discard_open_work)
        return await self._transaction_of_request().run(operation)

    def _transaction_of_request(self) -> KeyedTransaction[HandlerResponse[R]]:
        return KeyedTransaction(
            self._database, self._handling.runner, self._log, self._request, is_repeatable=True
        )

    def _release_connection(self) -> None:
        """Gives the thread's connection back, because the handler may wait for another service."""
        if self._database.has_connection_per_thread:
            self._database.release_connection()

    def _admit(self, name: str) -> None:
        """Raises an error if a step must not run.

        If an earlier step was refused or cannot commit, no later step runs either, even if the
        handler has caught the earlier step's error.
        """
        if self.refusal is not None:
            raise Stopped(f"The step {name} does not run, because an earlier one could not.")
        if name in self._names and self._commit_forbidden is None:
            self._commit_forbidden = Doomed(
                f"The step name {name!r} is used twice, so the second step would get the result of "
                "the first one. Give each step its own name, for example with the id of its item."
            )
        if self._commit_forbidden is not None:
            raise self._commit_forbidden
        self._names.add(name)

    async def _result_of(self, outcome: Outcome[bytes], runner: Runner, log: RequestLog) -> object:
        reply, attempt = outcome.reply, outcome.attempt
        if reply.next == "send":
            log.report("refused", reply.status, reply.problem_code)
            raise self._stop(log, response_in(reply))
        self._has_effect = True
        outer = self._running_attempt()
        if not outcome.has_committed:
            log.report("replayed", reply.status)
        elif outer is not None and self._database.has_connection_per_thread:
            # This step was only a savepoint in the enclosing step, so its hooks wait until the
            # enclosing step commits.
            attempt.hooks.move_to(outer.hooks)
        else:
            await attempt.hooks.run(runner, log)
        return json.loads(outcome.result if outcome.has_committed else reply.body or b"null")

    def _stop(self, log: RequestLog, refusal: OwnResponse) -> Stopped:
        self.refusal = self.refusal or refusal
        return Stopped(f"{log.action} could not run. The client gets the status {refusal.status}.")


def _member_of_claim[T](attempt: Attempt[T], name: str) -> object:
    return json.loads(attempt.claim or "{}").get(name)


def _ends_retries(status: int) -> bool:
    """Whether a client stops retrying after this status.

    If a handler in steps raises an exception, we send a 503 in place of such a status. A service
    that the handler called may have acted, so the client has to retry to finish the steps.
    """
    return status < 500 and status not in (401, 429)
