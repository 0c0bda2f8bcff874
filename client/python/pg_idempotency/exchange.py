"""A request and its response: claim, run, store. It knows no driver and no web framework.

It reports facts, and the server says what to do next. docs/protocol.md has the rules.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import hashlib
import json
import uuid
from typing import Any, Awaitable, Callable, Iterator

from pg_idempotency import forms
from pg_idempotency._exchange.handler import Roots, watch
from pg_idempotency._exchange.keyed_transaction import Attempt, KeyedTransaction, Outcome
from pg_idempotency._exchange.keyed_transaction import Unavailable, decision_on, failed, run_hooks
from pg_idempotency._exchange.keyed_transaction import run_in, unavailable
from pg_idempotency._exchange.messages import Guest, HandlerResponse, KeyedRequest, Response, Route
from pg_idempotency._exchange.messages import as_problem, problem
from pg_idempotency._exchange.runner import Runner
from pg_idempotency.context import Idempotency
from pg_idempotency.failure import DatabaseFailure, Doomed
from pg_idempotency.keys import derived_key, identifies
from pg_idempotency.log import RequestLog, warn_once
from pg_idempotency.steps import Steps, Stopped
from pg_idempotency.store import Facts, Members, Reply, request_members, response_facts
from pg_idempotency.transaction import Database

Handler = Callable[[], Awaitable[HandlerResponse]]

NO_USER = "got an Idempotency-Key, which has no effect, because principal() returned None."
NO_STATEMENT = (
    "ran no statement in its transaction. If it wrote to the database, it used another connection, "
    "and a retry can write again."
)
TIMED_OUT = "a timeout has responded for the handler, so its writes are rolled back"
UNKNOWN_PRINCIPAL = (
    "cannot add a row to the table principals, so a new user gets a 401. The log of PostgreSQL has "
    "the reason. Usually the role needs INSERT on that table."
)
TRANSACTION_BY_DEFAULT = (
    "runs requests without a key in one transaction too, so an error response rolls back all their "
    "writes, even a count of failed logins. Pass transaction_without_key=False to leave them alone, "
    "or transaction_without_key=True to keep this without a warning."
)


class Unchosen(enum.Enum):
    """The default of transaction_without_key in idempotency()."""

    TRUE = enum.auto()


def chosen(transaction_without_key: bool | Unchosen) -> bool:
    """Warns if the user has left that option to its default."""
    if transaction_without_key is Unchosen.TRUE:
        warn_once("idempotency()", TRANSACTION_BY_DEFAULT)
    return bool(transaction_without_key)


class Exchange:
    def __init__(
        self, database: Database, runner: Runner, route: Route, correlation_id: str | None
    ) -> None:
        self.route = route
        self.log = RequestLog(route.action, correlation_id or str(uuid.uuid4()))
        self.log.has_warnings = not route.rules.exclude
        self.attempt = Attempt()  # the latest one of the handler
        self.request: KeyedRequest | None = None  # without a key or a user there is none
        self._database = database
        self._runner = runner
        self._steps: Steps | None = None
        self._roots: Roots = tuple
        self._is_responding = False  # to a keyed request
        self._has_timed_out = False
        if route.in_steps and route.rules.exclude:
            raise self._doom("A handler in steps needs a key, and its route has the rule exclude.")

    def context(self) -> Idempotency:
        return Idempotency(self)

    def user_of(self, principal: object) -> str | None:
        """Checks the result of principal(). Returns None if there is no user."""
        user = self._id_of(principal, "principal", "user")
        return derived_key("user", "") if user == "" else user  # the server takes no empty id

    def guest_of(self, guest: object) -> Guest | None:
        """Checks the result of guest(). Returns None if the visitor has no id."""
        text = self._id_of(guest, "guest", "visitor")
        if not text:
            return None
        return Guest(hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest())

    def tenant_of(self, tenant: object) -> str | None:
        """Checks the result of tenant(). Returns None if there is no tenant."""
        text = self._id_of(tenant, "tenant", "tenant")
        return derived_key("user", "") if text == "" else text

    def derived_key(self, purpose: str) -> str:
        if self.attempt.claim is not None:
            claim = json.loads(self.attempt.claim)
            return derived_key(claim["principal_id"], claim["key"], purpose)
        if self.route.in_steps:
            raise self._steps_error()
        return str(uuid.uuid4())

    def step(self, name: str, function: Callable[[], Any]) -> Any:
        if self._steps is None:
            raise self._steps_error()
        runner = self._runner.for_caller()
        return runner.start(self._steps.run(str(name), function, runner))

    def innermost_attempt(self) -> Attempt:
        return (self._steps and self._steps.running_attempt()) or self.attempt

    def time_out(self) -> None:
        """Somebody else has responded with an error. A running handler commits nothing more."""
        if not self._is_responding:
            return
        self._has_timed_out = True
        if self.attempt.transaction is not None:
            self.attempt.transaction.abandon()

    def takes_care_of(self, error: Exception) -> bool:
        """Whether an exception of the handler is no bug, and leads to a response of ours."""
        if self._has_timed_out and isinstance(error, Doomed):
            return True
        if self._steps is not None:
            return self._steps.refusal is not None
        transaction = self.attempt.transaction
        return transaction is not None and transaction.failure_behind(error) is not None

    async def respond(self, request: KeyedRequest, handler: Handler, roots: Roots) -> Response:
        """Returns the response to a keyed request.

        The handler can run more than once, unless it changes one of the objects from roots().
        Raises OwnField if the caller has to respond as without a key.
        """
        self.request, self._roots = request, roots
        self._is_responding = True
        try:
            with contextlib.suppress(forms.OwnField):
                return await self._take_turn_and_respond(request, handler)
            return await self._take_turn_and_respond(self._without_field(request), handler)
        except asyncio.CancelledError:  # the thread of a handler in steps goes on
            self.time_out()
            raise
        finally:
            self._is_responding = False

    async def respond_in_transaction(self, handler: Handler) -> Response:
        """For a request without a key. The handler runs exactly once."""
        transaction = self.attempt.transaction = self._database.transaction(self.log)
        try:
            await self._runner.begin(self._database.release_connection)
            response: HandlerResponse = await run_in(transaction, handler)
            is_error = response.status >= 400
            await self._runner.query(lambda: transaction.close_without_key(is_error))
            if not is_error:
                await self._runner.query(transaction.commit)
        except DatabaseFailure as failure:
            decision_on(failure)
            if failure.is_lost and failure.during_commit:
                self.log.report("in_doubt")
                return self.outcome_unknown(failure)
            return unavailable(self.log, failure)
        except Doomed as error:
            self.log.error(str(error))
            raise
        finally:
            await self._runner.clean_up(transaction.end)
        if not is_error:
            await self.run_hooks()
        return response.unchanged()

    async def respond_without_transaction(self, handler: Handler) -> Response:
        """For a request without a key. We run no statement."""
        response = await handler()
        if response.status < 400:
            await self.run_hooks()
        return response.unchanged()

    async def run_hooks(self) -> None:
        await run_hooks(self.attempt.hooks, self._runner, self.log)

    def too_large(self, error: Exception) -> Response:
        self.log.report("refused", 413)
        return problem(413, "content_too_large", str(error), self._correlation_id)

    def outcome_unknown(self, failure: DatabaseFailure) -> Response:
        detail = (
            "The connection to the database was lost. "
            "Check whether the request took effect before you send it again."
        )
        return failed(self.log, 500, "outcome_unknown", detail, failure)

    @property
    def _correlation_id(self) -> str:
        return self.log.correlation_id

    @property
    def _is_form(self) -> bool:
        return self.request is not None and self.request.is_form

    def _id_of(self, value: object, function: str, noun: str) -> str | None:
        if value is None or value is False:
            return None
        if not identifies(value):
            raise self._doom(
                f"{function}() returned an object of the type {type(value).__name__}, whose "
                f"text does not identify a {noun}. Return the id of the {noun}, or None."
            )
        return str(value)

    def _doom(self, reason: str) -> Doomed:
        self.log.error(reason)
        return Doomed(reason)

    def _without_field(self, request: KeyedRequest) -> KeyedRequest:
        self.log.warn(forms.OWN_FIELD)
        if not self.route.wants_key(request.header, form_keys=()):
            self.request = None
            raise forms.OwnField
        self.request = dataclasses.replace(request, form_keys=(), may_have_own_field=False)
        return self.request

    async def _take_turn_and_respond(self, request: KeyedRequest, handler: Handler) -> Response:
        copies = self._database.copies
        if not copies.try_turn(request.identity) and not await self._wait_for_turn(request):
            detail = "A request with this key is still running. Retry later."
            error_url = self._database.store.error_url
            busy = problem(409, "request_in_progress", detail, self._correlation_id, error_url)
            return self._refusal(busy)
        try:
            await self._runner.admit()
            response, has_committed = await self._respond_in_turn(request, handler)
        except Unavailable as error:
            return unavailable(self.log, error)
        except Doomed as error:
            self.log.error(str(error))
            raise
        finally:
            copies.end_turn(request.identity)
        if has_committed:
            await self.run_hooks()
        return response

    async def _wait_for_turn(self, request: KeyedRequest) -> bool:
        await self._runner.query(self._database.release_connection)
        seconds = self._database.store.wait_timeout
        return await self._database.copies.wait_for_turn(request.identity, self._runner, seconds)

    async def _respond_in_turn(
        self, request: KeyedRequest, handler: Handler
    ) -> tuple[Response, bool]:
        """Also returns whether the response is ours and committed."""
        vendor = self._database.vendor
        if vendor != "postgresql":
            raise Doomed(f"An Idempotency-Key needs PostgreSQL, and this database is {vendor}.")
        members = request_members(self.route, request, self._correlation_id)
        if self.route.in_steps:
            return await self._respond_in_steps(members, handler)

        async def operation(attempt: Attempt) -> Facts:
            self.attempt = attempt
            with self._unless_timed_out():
                response = await handler()
            if response.error is not None and self.takes_care_of(response.error):
                raise response.error  # the framework has made a response of a temporary failure
            self._warn_if_idle(response)
            return self._facts_of(attempt, response)

        transaction = self._transaction(members, self._before_first_run())
        return self._response_to(await transaction.run(operation))

    async def _respond_in_steps(self, members: Members, handler: Handler) -> tuple[Response, bool]:
        opened = await self._transaction(members).run(None)
        if opened.reply.next != "run":
            return self._response_to(opened)
        if self._database.has_connection_per_thread:
            self._database.release_connection()
        outside = self.attempt = Attempt(claim=opened.attempt.claim)
        steps = self._steps = Steps(
            self._database, self.log, members, self._before_first_run, self._unless_timed_out
        )
        try:
            response = await handler()
        except Exception as error:
            if steps.doom is None and steps.refusal is None and not isinstance(error, Stopped):
                raise
        if steps.doom is not None:
            raise steps.doom
        if steps.refusal is not None:
            return self._as_page(steps.refusal), False
        if response.error is not None and _ends_retries(response.status):
            detail = "The outcome is not known yet. Retry later with the same key."
            return failed(self.log, 503, "service_unavailable", detail, response.error), False

        async def operation(attempt: Attempt) -> Facts:
            attempt.hooks, attempt.has_secret = list(outside.hooks), outside.has_secret
            return self._facts_of(attempt, response).adding(has_effect=steps.has_effect)

        await self._runner.query(self._database.discard_open_work)
        return self._response_to(await self._transaction(members).run(operation))

    @contextlib.contextmanager
    def _unless_timed_out(self) -> Iterator[None]:
        """Encloses a handler or a step, whose result must not be committed after a timeout."""
        if not self._has_timed_out:
            try:
                yield
            except Exception:
                if not self._has_timed_out:
                    raise
        if self._has_timed_out:
            raise Unavailable(TIMED_OUT)

    def _before_first_run(self) -> Callable[[], bool]:
        """Returns a function that says whether the handler, or a step, may run again."""
        return (lambda: False) if self.route.rules.single_attempt else watch(self._roots())

    def _transaction(
        self, members: Members, may_run_again: Callable[[], bool] = lambda: True
    ) -> KeyedTransaction:
        return KeyedTransaction(self._database, self._runner, self.log, members, may_run_again)

    def _facts_of(self, attempt: Attempt, response: HandlerResponse) -> Facts:
        if response.error_page is not None and response.is_page and not self._is_form:
            response = as_problem(response, self._correlation_id)
        attempt.result = response
        has_effect = response.has_effect or bool(attempt.hooks)
        has_secret = attempt.has_secret or self.route.rules.one_time_secret
        return response_facts(response, has_secret).adding(has_effect=has_effect)

    def _warn_if_idle(self, response: HandlerResponse) -> None:
        transaction = self.attempt.transaction
        may_be_form_again = response.status == 200 and response.is_page
        is_success = response.status <= 303 and not may_be_form_again
        if is_success and transaction is not None and not transaction.is_used:
            self.log.warn(NO_STATEMENT)

    def _response_to(self, outcome: Outcome) -> tuple[Response, bool]:
        reply, attempt = outcome
        if outcome.has_committed:
            self.attempt = attempt
            return _committed(attempt.result, reply), True
        if reply.status is None:
            return attempt.result.unchanged(), False
        if "Idempotent-Replay" in reply.headers:
            self.log.report("replayed", reply.status)
            return reply.response(), False
        if reply.status == 400 and self.request is not None and self.request.may_have_own_field:
            raise forms.OwnField  # only the server knows the format of keys
        if reply.status == 401:
            self.log.warn(UNKNOWN_PRINCIPAL)
        return self._refusal(reply.response()), False

    def _refusal(self, response: Response) -> Response:
        self.log.report("refused", response.status)
        return self._as_page(response)

    def _as_page(self, refusal: Response) -> Response:
        """A person who has sent a form gets a page in place of a problem document."""
        if not self._is_form or "Idempotent-Replay" in refusal.headers:
            return refusal
        page = forms.pages.get(json.loads(refusal.body or b"{}").get("code"))
        if not page:
            return refusal
        headers = {**refusal.headers, "Content-Type": "text/html; charset=utf-8"}
        return dataclasses.replace(refusal, headers=headers, body=str(page).encode())

    def _steps_error(self) -> RuntimeError:
        if self.route.in_steps:
            reason = "a handler in steps needs a principal, and principal() returned None."
        else:
            reason = "step() needs a handler with the decorator in_steps."
        return RuntimeError(f"{self.route.action}: {reason}")


def _committed(response: HandlerResponse, reply: Reply) -> Response:
    """Puts the headers and the body of the server on top of the handler's."""
    body = response.body if reply.body is None else reply.body
    return Response(response.status, reply.headers, body, response.original)


def _ends_retries(status: int) -> bool:
    """An exception in steps must not, because the other service may have acted."""
    return status < 500 and status not in (401, 429)
