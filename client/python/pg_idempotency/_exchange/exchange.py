"""Takes a keyed request to its response: queues it, chooses how the handler runs, and responds.

This module knows no driver and no web framework. It reports facts to our SQL functions, and their
replies say what to do next. docs/protocol.md has the rules.
"""

import asyncio
import contextlib
import dataclasses
import functools
import json
import uuid
from collections.abc import Callable, Hashable

from pg_idempotency._base.context import Idempotency
from pg_idempotency._base.failure import Doomed, MissingGrant
from pg_idempotency._base.keys import derived_key
from pg_idempotency._base.log import RequestLog, quoted
from pg_idempotency._exchange import keyed_transaction
from pg_idempotency._exchange.excluded_steps import ExcludedSteps
from pg_idempotency._exchange.handler import Attempt, Ending, Handler, Handling, Outcome
from pg_idempotency._exchange.handler import Unavailable, unavailable
from pg_idempotency._exchange.messages import EndlessStream, FrameworkResponse, HandlerResponse
from pg_idempotency._exchange.messages import KeyedRequest, OwnResponse, Response, Route
from pg_idempotency._exchange.messages import name_of_cookie, problem, request_members, response_in
from pg_idempotency._exchange.runner import Runner
from pg_idempotency._exchange.sealed_request import SealedRequest
from pg_idempotency._exchange.steps import Steps
from pg_idempotency._exchange.turns import Turns
from pg_idempotency._fingerprint import forms
from pg_idempotency._fingerprint.limits import BeyondLimit
from pg_idempotency._own_commits.exchange import IN_TEST_CASE, OwnCommits
from pg_idempotency._own_commits.outer_commit import FollowedConnections
from pg_idempotency._store.sealing import Secrets
from pg_idempotency._store.store import Reply, current_role
from pg_idempotency._transaction.transaction import Database, Hook

NO_USER = (
    "got an Idempotency-Key, which has no effect, because principal() returned None. If the caller "
    "had valid credentials, let principal() check them. To protect visitors, add the option guest."
)
REQUIRED_KEY_WITHOUT_USER = (
    "requires a key, and refused a request with a key because principal() found no user. If the "
    "caller had valid credentials, let principal() check them. To protect visitors, add the option "
    "guest. If the route needs no protection, give it the rule exclude."
)
PARTIAL_BODY = (
    "got an Idempotency-Key, but the package saw only a part of the body that the client had "
    "announced. If earlier code has read the stream or removed a file, a request with the same key "
    "and another file gets a replay. Let that code pass the whole body on: read it with "
    "request.get_data() in Flask, request.body in Django or request.body() in FastAPI. Or move "
    "that code into the view."
)
SECOND_VIEW = (
    "called a second view with the decorator idempotent. The key covers only the first one, so a "
    "retry runs this one again. Put the decorator on the view that calls both."
)
UNKNOWN_PRINCIPAL = (
    "cannot add a row to the table principals, so a new user gets a 401. The log of PostgreSQL has "
    "the reason. Usually the role needs INSERT on that table."
)
LOST_COOKIE = (
    "set a cookie, and a replay lacks the cookie {name}. If a retry needs it and it is no "
    "credential, list it in replay_cookies. A login belongs on a route with exclude."
)
WRONG_KEY_FORMAT = (
    "refused a key because of its format, which the option key_format or the setting of that name "
    "in PostgreSQL has chosen. To accept any key, set key_format='text', or in Django "
    "IDEMPOTENCY_KEY_FORMAT = 'text'. With 'uuid', keys can be UUIDs of any version."
)
BEYOND_LIMIT = (
    "refused a body with more than {limit}. The package has to parse an upload, and each body of a "
    "route with ignored_fields. If your clients need such bodies and the process has the memory, "
    "raise max_body_values, or in Django IDEMPOTENCY_MAX_BODY_VALUES. The limits on bytes of JSON "
    "and of text stop growing at 64 MiB."
)
ANY_KEY = "1 to 255 visible characters"  # in the detail of a 400, if the format is text already
OUTCOME_UNKNOWN = (
    "refused a retry with outcome_unknown, because the first request had committed a write and "
    "then failed. If that write was only a counter or an audit row, put the package behind the "
    "rate limiter, which then counts replays too, or list the table in the setting "
    "bookkeeping_tables, so that a retry may write to it again. Never list a table of jobs, "
    "payments or messages. If all writes are safe to repeat, add the status of the failure to the "
    "route's rule temporary_statuses, where an exception counts as 500. Or give the route the rule "
    "atomic: True, so that a failure undoes its writes. That also undoes counters, holds locks "
    "longer, and loses jobs and emails unless you move them into on_commit()."
)

_turns = Turns()


class Exchange[R: FrameworkResponse]:
    """An adapter makes one for each request. R is the response of its framework."""

    def __init__(
        self,
        database: Database,
        runner: Runner,
        route: Route,
        correlation_id: str | None,
        connections: FollowedConnections,
        secrets: Secrets,
    ) -> None:
        self.route = route
        self.log = RequestLog(route.action, correlation_id or str(uuid.uuid4()), route.name)
        self.log.has_warnings = not route.rules.exclude
        self.handling: Handling[R] = Handling(database, runner, route, self.log)
        self._database = database
        self._runner = runner
        self._connections = connections
        self._secrets = secrets
        self._steps: Steps[R] | None = None
        self._own_commits: OwnCommits[R] | None = None
        self._is_responding = False
        self._handler_error: Exception | None = None

    @property
    def attempt(self) -> Attempt[HandlerResponse[R]]:
        return self.handling.attempt

    @property
    def is_keyed(self) -> bool:
        return self.handling.request is not None

    @property
    def has_own_commits(self) -> bool:
        """Whether a keyed handler is running with them."""
        return self._own_commits is not None

    async def respond(self, request: KeyedRequest, handler: Handler[R]) -> Response[R]:
        """Returns the response to a keyed request.

        Raises OwnField if the caller has to respond as without a key.
        """
        self.handling.request = request
        if request.has_partial_body:
            self.log.warn(PARTIAL_BODY)
        self._is_responding = True
        try:
            with contextlib.suppress(forms.OwnField):
                return await self._respond(request, handler)
            return await self._respond(self._without_field(request), handler)
        except asyncio.CancelledError:  # the thread of a handler in steps goes on
            self.time_out()
            raise
        finally:
            self._is_responding = False
            request.fingerprints.close()

    def refusal_without_user(self, header: str | None) -> OwnResponse | None:
        """Returns the 401 for a key that the route requires and that nobody owns, or else None.

        The client of such a route relies on its key, so it would retry an unprotected write.
        """
        if header is None or not self.route.rules.key_required:
            return None
        self.log.warn(REQUIRED_KEY_WITHOUT_USER)
        code, detail = "unknown_principal", "An Idempotency-Key needs a user. Sign in, and retry."
        error_url = self._database.store.error_url
        return self._refusal(problem(401, code, detail, self.correlation_id, error_url), code)

    def too_large(self, error: Exception) -> OwnResponse:
        if isinstance(error, BeyondLimit):
            self.log.warn(BEYOND_LIMIT.format(limit=error.limit))
        code = "content_too_large"
        self.log.report("refused", 413, code)
        return problem(413, code, str(error), self.correlation_id)

    def time_out(self) -> None:
        """Somebody else has responded with an error. A running handler commits nothing more."""
        if self._is_responding:
            self.handling.time_out()

    def takes_care_of(self, error: Exception) -> bool:
        """Whether an exception of the handler is no bug, and leads to a response of ours."""
        is_stopped = self._steps is not None and self._steps.refusal is not None
        return is_stopped or self.handling.is_temporary(error)

    async def _respond(self, request: KeyedRequest, handler: Handler[R]) -> Response[R]:
        identity = self._database.store, request.identity
        if not await self._take_turn(identity):
            detail = "A request with this key is still running. Retry later."
            error_url = self._database.store.error_url
            busy = problem(409, "request_in_progress", detail, self.correlation_id, error_url)
            return self._refusal(busy, "request_in_progress")
        try:
            await self._runner.admit()
            sealed = self._sealed(request)
            outcome = await self._run(sealed, functools.partial(self._call, request, handler))
        except Unavailable as error:
            return unavailable(self.log, error)
        except Exception as error:
            await self._report_exception(error)
            raise
        finally:
            _turns.end_turn(identity)
        if isinstance(outcome, Response):  # the handler was stopped
            return outcome
        response = await self._response_to(request, sealed, outcome)
        if response.status >= 500:
            self.log.note_failure_of_handler(response.status)
        return response

    async def _call(self, request: KeyedRequest, handler: Handler[R]) -> HandlerResponse[R]:
        request.fingerprints.close()
        try:
            return await handler()
        except Exception as error:
            self._handler_error = error
            raise

    async def _report_exception(self, error: Exception) -> None:
        """The framework turns it into a 500."""
        if isinstance(error, MissingGrant):
            error.role = await self._current_role() or error.role
        if isinstance(error, Doomed):
            self.log.report_doom(error)
        elif error is not self._handler_error or isinstance(error, EndlessStream):
            self.log.report_error(error)
        else:
            self.log.note_failure_of_handler(500)

    async def _current_role(self) -> str | None:
        """The store knows only the role of an earlier request, and each tenant can have its own."""
        run_alone = self._connections.run_alone
        try:
            return await self._runner.query(lambda: run_alone(current_role))
        except Exception:  # the missing grant is the error that counts
            return None

    async def _take_turn(self, identity: Hashable) -> bool:
        """Returns False if a concurrent retry has waited for as long as it would in the server."""
        if _turns.try_turn(identity):
            return True
        if self.route.rules.atomic or self.route.in_steps:
            await self._runner.query(self._database.release_connection)
        else:  # own commits leave the application's sessions as they are
            await self._runner.query(self._connections.release)
        return await _turns.wait_for_turn(identity, self._runner, self._database.store.wait_timeout)

    def _sealed(self, request: KeyedRequest) -> SealedRequest:
        members = request_members(self.route, request, self.correlation_id)
        return SealedRequest(request, members, self._secrets, self._database.store, self.log)

    async def _run(
        self, request: SealedRequest, handler: Handler[R]
    ) -> Outcome[HandlerResponse[R]] | OwnResponse:
        """Chooses the way in which the handler runs."""
        vendor = self._database.vendor
        if vendor != "postgresql":
            raise Doomed(
                f"An Idempotency-Key needs PostgreSQL, and this database is {vendor}. To ignore "
                "keys on this database, give all routes the rule exclude."
            )
        if self.route.in_steps:
            self._steps = Steps(self.handling, request)
            return await self._steps.run_handler(handler)
        if not self.route.rules.atomic:
            if not self._connections.is_in_test_transaction():
                self._own_commits = OwnCommits(self.handling, self._connections, request)
                return await self._own_commits.run_handler(handler)
            self.log.warn(IN_TEST_CASE)
        return await keyed_transaction.run_handler(self.handling, request, handler)

    async def _response_to(
        self, request: KeyedRequest, sealed: SealedRequest, outcome: Outcome[HandlerResponse[R]]
    ) -> Response[R]:
        ending, reply = outcome.ending, outcome.reply
        if ending is Ending.COMMITTED:
            self.handling.attempt = outcome.attempt
            if self.handling.has_secret(outcome.attempt):
                added = reply.headers
            else:
                added = sealed.headers_to_add(outcome.result)
                self._warn_of_lost_cookie(outcome.result)
            await self.handling.run_hooks()
            return outcome.result.committed(added)
        if ending is Ending.NOT_STORED:
            if outcome.runs_hooks:
                await self.handling.run_hooks()
            return outcome.result.unchanged()
        if ending is Ending.REPLAYED:
            self.log.report("replayed", reply.status)
            return response_in(reply)
        if reply.status == 400 and request.may_have_own_field:
            raise forms.OwnField  # only the server knows the format of keys
        self._advise_operator(reply)
        return self._refusal(response_in(reply), reply.problem_code)

    def _warn_of_lost_cookie(self, stored: HandlerResponse[R]) -> None:
        replayed = self.route.rules.replay_cookies
        if replayed == ():
            return
        for name in map(name_of_cookie, stored.cookies):
            if replayed is None or name not in replayed:
                self.log.warn(LOST_COOKIE, name=quoted(name))

    def _advise_operator(self, refusal: Reply) -> None:
        """The response tells only the client what to do."""
        if refusal.is_under_other_secret:
            return  # SealedRequest has logged the cause
        document = json.loads(refusal.body or b"{}")
        codes = [error["code"] for error in document.get("errors") or ()]
        if refusal.status == 401:
            self.log.warn(UNKNOWN_PRINCIPAL)
        elif "invalid_format" in codes and ANY_KEY not in document["detail"]:
            self.log.warn(WRONG_KEY_FORMAT)
        elif document.get("code") == "outcome_unknown" and not self.route.rules.atomic:
            self.log.warn(OUTCOME_UNKNOWN)

    def _refusal(self, response: OwnResponse, code: str | None) -> OwnResponse:
        self.log.report("refused", response.status, code)
        return self.handling.for_client(response)

    def _without_field(self, request: KeyedRequest) -> KeyedRequest:
        self.log.warn(forms.OWN_FIELD)
        if not self.route.wants_key(request.header, form_keys=()):
            self.handling.request = self._own_commits = None
            raise forms.OwnField
        self.handling.request = dataclasses.replace(request, form_keys=(), may_have_own_field=False)
        return self.handling.request

    # The handler calls the following methods through request.idempotency.

    def context(self) -> Idempotency:
        return Idempotency(self)

    @property
    def correlation_id(self) -> str:
        return self.log.correlation_id

    def derived_key(self, purpose: str) -> str:
        if self.attempt.claim is not None:
            claim = json.loads(self.attempt.claim)
            return derived_key(claim["principal_id"], claim["key"], purpose)
        if self.route.in_steps and not self.route.rules.exclude:
            raise self._steps_error()
        return str(uuid.uuid4())

    def step(self, name: str, function: Callable[[], object]) -> object:
        runner = self._runner.for_caller()
        if self.route.rules.exclude:
            return runner.start(ExcludedSteps(self.handling).run(str(name), function, runner))
        if self._steps is None or not self._steps.has_begun:
            raise self._steps_error()
        return runner.start(self._steps.run(str(name), function, runner))

    def mark_effect(self) -> object:
        watcher = self._own_commits.watcher if self._own_commits else None
        return self._runner.query_for_caller(watcher.mark_first if watcher else lambda: None)

    def note_secret(self) -> None:
        self.attempt.has_secret = True

    def add_hook(self, hook: Hook) -> None:
        self.handling.hooks_of_caller().add(hook)

    def _steps_error(self) -> RuntimeError:
        if self.route.in_steps:
            reason = "a handler in steps needs a principal, and principal() returned None."
        else:
            reason = "step() needs a handler with the decorator in_steps."
        error = RuntimeError(f"{self.log.name}: {reason}")
        if self.is_keyed:  # an unknown outcome can follow, which is the more important event
            self.log.note_error_for_handler(error)
        else:
            self.log.report_first_failure(500, reason)
        return error
