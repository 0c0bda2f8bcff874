"""A library for Idempotency-Key that was written from docs/protocol.md alone.

It is a test fixture: it shows that the page is enough, and that check.py accepts a correct library.
"""
import json
import logging
import threading
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import advice
from body_limits import exceeded_limit
from decisions import is_unavailable
from events import report, report_refusal
from messages import Request, Response, Route
from messages import committed_response, problem, request_members, response_members, response_of
from own_commits import OwnCommits
from pool import Pool
from session import Session, run_hooks
from store import Members, Store
from transaction import KeyedTransaction


class Steps:
    """Runs the steps of one request. After a step has broken the request, no other one runs."""

    def __init__(self, store: Store, request: Members) -> None:
        self.names: set[str] = set()
        self.refusal: Response | None = None
        self._store = store
        self._request = request

    def run(self, name: str, step: Callable[[Session], Any]) -> Any:
        if name in self.names:
            logging.error("the step %s is used twice", name)
            self.refusal = self.refusal or problem(500, "internal_error")
        if self.refusal is not None:
            raise RuntimeError("the request was refused")
        self.names.add(name)
        result = b""

        def work(session: Session) -> tuple[Members, bytes]:
            nonlocal result
            result = json.dumps(step(session)).encode()
            return {}, result

        reply = KeyedTransaction(self._store, self._request | {"step": name}, work).run()
        if reply.next == "send":
            self.refusal = response_of(reply)
            raise RuntimeError("the request was refused")
        return json.loads(result if reply.body is None else reply.body)


# On a route in steps, a handler gets a session only in each step.
Handler = Callable[[Session | Steps], Response]


@dataclass
class ThrownResponse(Exception):
    """Lets a handler respond from anywhere, as the HTTP exceptions of a framework do."""

    response: Response


def with_thrown_responses(handler: Handler) -> Handler:
    def respond(context: Session | Steps) -> Response:
        try:
            return handler(context)
        except ThrownResponse as thrown:
            return thrown.response

    return respond


@dataclass
class Turn:
    """Copies of a request take turns with this lock."""

    lock: threading.Lock


class Library:
    def __init__(self, store: Store) -> None:
        self.store = store
        self._turns: weakref.WeakValueDictionary[str, Turn] = weakref.WeakValueDictionary()
        self._turns_lock = threading.Lock()

    def handle(self, request: Request, route: Route, handler: Handler) -> Response:
        handler = with_thrown_responses(handler)
        try:
            members = request_members(request, route)
            has_key = members["key"] is not None or any(members["form_keys"])
            if members["user"] is None or not (has_key or route.is_key_required):
                return self._without_key(handler)
            if limit := exceeded_limit(request, route.max_body_values):
                advice.advise(route.action, advice.LARGE_BODY, limit)
                detail = f"A request with an Idempotency-Key can have at most {limit}."
                return report_refusal(problem(413, "content_too_large", detail=detail))
            if not route.is_atomic:
                return OwnCommits(self.store, members, route).respond(handler)
            return self._in_turn(members, route, handler)
        except Exception as error:
            logging.exception("%s has failed", route.action)
            if getattr(error, "sqlstate", None) == "42501":
                logging.error("it may need: GRANT idempotency_app TO %s;", self.store.role)
            report("failed", 503 if is_unavailable(error) else 500, type(error).__name__)
            if is_unavailable(error):
                return problem(503, "service_unavailable")
            return problem(500, "internal_error")

    def _without_key(self, handler: Handler) -> Response:
        session = Session(Pool(self.store), {})
        response = handler(session)
        if response.status < 400:
            run_hooks(session.hooks)
        return response

    def _in_turn(self, request: Members, route: Route, handler: Handler) -> Response:
        key = next(filter(None, request["form_keys"]), request["key"])
        name = json.dumps([request["tenant"], request["guest"], request["user"], key])
        with self._turns_lock:
            turn = self._turns.setdefault(name, Turn(threading.Lock()))
        if not turn.lock.acquire(timeout=self.store.wait_timeout):
            return report_refusal(problem(409, "request_in_progress"))
        try:
            if route.has_steps:
                return self._in_steps(request, route, handler)
            return self._respond(request, route, handler)
        finally:
            turn.lock.release()

    def _in_steps(self, request: Members, route: Route, handler: Handler) -> Response:
        opened = KeyedTransaction(self.store, request, None).run()
        if opened.next == "send":
            return report_refusal(response_of(opened))
        steps = Steps(self.store, request)
        try:
            response = handler(steps)
        except Exception:
            if steps.refusal is None:
                raise
        if steps.refusal is not None:
            return steps.refusal
        return self._respond(request, route, lambda _: response, has_effect=bool(steps.names))

    def _respond(
        self, request: Members, route: Route, handler: Handler, has_effect: bool = False
    ) -> Response:
        responses: list[Response] = []

        def work(session: Session) -> tuple[Members, bytes | None]:
            responses.append(handler(session))
            members, body = response_members(responses[-1], route)
            return members | {"has_effect": has_effect or route.has_effect}, body

        reply = KeyedTransaction(self.store, request, work).run()
        if reply.next == "commit":
            report("stored", responses[-1].status)
            advice.advise_on_cookies(route, responses[-1])
            return committed_response(responses[-1], reply)
        return responses[-1] if reply.status is None else report_refusal(response_of(reply))
