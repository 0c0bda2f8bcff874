"""One keyed transaction with its attempts: open, run, close, commit. It does no I/O itself."""

from __future__ import annotations

import dataclasses
from typing import Any, Awaitable, Callable, NamedTuple

from pg_idempotency import retry
from pg_idempotency._exchange.messages import Response, problem
from pg_idempotency._exchange.runner import Runner
from pg_idempotency.failure import DatabaseFailure
from pg_idempotency.log import RequestLog
from pg_idempotency.store import Facts, Members, Reply
from pg_idempotency.transaction import Database, Hook, Transaction


@dataclasses.dataclass
class Attempt:
    """One run of a handler or a step."""

    number: int = 1
    claim: str | None = None
    transaction: Transaction | None = None
    hooks: list[Hook] = dataclasses.field(default_factory=list)
    has_secret: bool = False
    result: Any = None  # of the handler or the step


class Outcome(NamedTuple):
    reply: Reply  # the last one
    attempt: Attempt  # the one that counts

    @property
    def has_committed(self) -> bool:
        return self.reply.next in ("commit", "committed")


class Unavailable(Exception):
    """The database is busy or away, and no attempt is left."""


Operation = Callable[[Attempt], Awaitable[Facts]]


class KeyedTransaction:
    def __init__(
        self,
        database: Database,
        runner: Runner,
        log: RequestLog,
        request: Members,
        may_run_again: Callable[[], bool],
    ) -> None:
        self._database = database
        self._runner = runner
        self._log = log
        self._request = request
        self._may_run_again = may_run_again
        self._has_run = False
        self._in_doubt: Attempt | None = None  # its COMMIT had no reply

    async def run(self, operation: Operation | None) -> Outcome:
        """Without an operation, it only asks the server. The caller runs the hooks."""
        number, has_added_principal = 1, False
        while True:
            try:
                outcome = await self._attempt(Attempt(number), operation)
            except DatabaseFailure as failure:
                reason = str(failure)
                if decision_on(failure) is retry.Decision.UNAVAILABLE:
                    raise Unavailable(reason) from failure
            else:
                reason = outcome.reply.next
                if reason not in ("again", "commit_and_again"):
                    return outcome
                if reason == "commit_and_again" and not has_added_principal:
                    has_added_principal = True
                    continue
            has_more_to_do = self._may_run() or self._in_doubt is not None
            if number == retry.ATTEMPTS or not has_more_to_do:
                raise Unavailable(reason)
            self._log.report("retried", detail=reason)
            await self._runner.pause(retry.pause_after(number))
            number += 1

    def _may_run(self) -> bool:
        return not self._has_run or self._may_run_again()

    async def _attempt(self, attempt: Attempt, operation: Operation | None) -> Outcome:
        transaction = attempt.transaction = self._database.transaction(self._log)
        previous = self._in_doubt.claim if self._in_doubt else None
        try:
            opened = await self._runner.begin(lambda: transaction.open(self._request, previous))
            attempt.claim = opened.claim
            if opened.next == "commit_and_again":
                await self._runner.query(transaction.commit)
            if opened.next == "committed" and self._in_doubt is not None:
                return self._stored(opened, self._in_doubt)
            if opened.next != "run" or operation is None:
                return Outcome(opened, attempt)
            return await self._run_and_close(transaction, attempt, operation)
        finally:
            await self._runner.clean_up(transaction.end)

    async def _run_and_close(
        self, transaction: Transaction, attempt: Attempt, operation: Operation
    ) -> Outcome:
        if not self._may_run():
            raise Unavailable("the COMMIT was lost, and the handler cannot run again")
        self._has_run = True
        self._log.report("started")
        facts = await run_in(transaction, lambda: operation(attempt))
        closed = await self._runner.query(lambda: transaction.close(attempt.claim or "", facts))
        if closed.next == "send" and closed.status is None:
            self._log.report("not_stored", facts.members.get("status"))
        if closed.next != "commit":
            return Outcome(closed, attempt)
        if transaction.is_undone:
            attempt.hooks.clear()
        try:
            await self._runner.query(transaction.commit)
        except DatabaseFailure as failure:
            if failure.is_lost:
                self._in_doubt = attempt
                self._log.report("in_doubt")
            raise
        return self._stored(closed, attempt)

    def _stored(self, reply: Reply, attempt: Attempt) -> Outcome:
        assert attempt.transaction is not None
        attempt.hooks[:0] = attempt.transaction.hooks
        self._log.report("stored", reply.status)
        return Outcome(reply, attempt)


async def run_in(transaction: Transaction, function: Callable[[], Awaitable[Any]]) -> Any:
    """Runs code of the application. An exception becomes the temporary failure that caused it."""
    try:
        with transaction.lend():
            return await function()
    except Exception as error:
        failure = transaction.failure_behind(error)
        if failure is not None:
            raise failure
        raise transaction.doom or error


def decision_on(failure: DatabaseFailure) -> retry.Decision:
    """Raises the original error if it is not temporary. The framework logs it, and sends 500."""
    decision = retry.decide(failure)
    if decision is retry.Decision.ERROR:
        raise failure.error
    return decision


async def run_hooks(hooks: list[Hook], runner: Runner, log: RequestLog) -> None:
    """A hook can add another one."""
    while hooks:
        try:
            await runner.call_hook(hooks.pop(0))
        except Exception as error:  # the request has succeeded
            log.error("a function of on_commit() failed", error)


def failed(log: RequestLog, status: int, code: str, detail: str, cause: Exception) -> Response:
    log.report("failed", status, str(cause))
    log.error(
        f"{code} {cause}", None if isinstance(cause, (Unavailable, DatabaseFailure)) else cause
    )
    return problem(status, code, detail, log.correlation_id)


def unavailable(log: RequestLog, cause: Exception) -> Response:
    return failed(log, 503, "service_unavailable", "The server is busy. Retry later.", cause)
