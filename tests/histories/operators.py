"""The operator of a history, who releases and resolves keys while the servers fail."""

from __future__ import annotations

import collections
import contextlib
import functools
import json
import random
import sys
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import psycopg
from handlers import PRINCIPAL
from harness import Wait

if TYPE_CHECKING:
    from record import Recorder
    from senders import Response, Send

Session = psycopg.Connection[Any]
Case = Callable[[Session], bool]  # returns false if a fault got in its way

STATEMENTS = {
    "release": "SELECT idempotency_release(%(principal)s, %(key)s)",
    "resolve": "SELECT true"
    " FROM idempotency_resolve(%(principal)s, %(key)s, %(status)s, %(response)s::jsonb)",
}
# These name the attempt that the operator has seen, as the manual advises.
STATEMENTS_FOR_A_CASE = {
    "release": "SELECT idempotency_release_case(%(principal)s, %(key)s, %(created_at)s)",
    "resolve": "SELECT idempotency_resolve_case("
    "%(principal)s, %(key)s, %(created_at)s, %(status)s, %(response)s::jsonb)",
}
CREATED_AT = "SELECT created_at FROM idempotency_unknown_outcomes() WHERE key = %s"
GATE_LOCKS = {"release": 4713, "resolve": 4714}
WAITING = "SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted"


def is_replay(response: Response | None) -> bool:
    return response is not None and response[2]


def is_answered(command: str, response: Response | None) -> bool:
    """Whether a retry has got the operator's response, or has run after a release."""
    if command == "resolve":
        return is_replay(response)
    return response is not None and response[0] == 201


class Operator:
    """Works on the clients' keys at random, and plays through each case again and again.

    Chance alone would not bring about each case in a short history.
    """

    def __init__(self, recorder: Recorder, conninfo: str, senders: Sequence[Send]) -> None:
        self.recorder, self.conninfo, self.senders = recorder, conninfo, senders
        self.is_over = threading.Event()
        self.played: collections.Counter[str] = collections.Counter()
        self.cases: dict[str, Case] = {"resolves of a completed key": self.after_a_success}
        for command in STATEMENTS:
            for name, case in ("failed", self.after_a_failure), ("live", self.beside_a_handler):
                self.cases[f"{command}s of a {name} attempt"] = functools.partial(case, command)
        jobs = {**self.cases, "releases and resolves at random": self.at_random}
        self.threads = [
            threading.Thread(target=self.repeat, args=job, daemon=True) for job in jobs.items()
        ]
        for thread in self.threads:
            thread.start()

    def stop_after_each_case(self) -> None:
        wait = Wait("the operator has played each case")
        while not all(self.played[name] for name in self.cases):
            if not all(thread.is_alive() for thread in self.threads):
                sys.exit("the operator has failed")
            wait.pause()
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, name: str, case: Case) -> None:
        while not self.is_over.wait(0.1):
            with contextlib.suppress(psycopg.OperationalError, psycopg.InternalError):
                with psycopg.connect(self.conninfo, autocommit=True) as session:
                    while not session.closed and not self.is_over.is_set():
                        self.played[name] += case(session)
                        self.is_over.wait(1 if name in self.cases else 0.1)

    def run(self, session: Session, command: str, key: str) -> bool | None:
        """Returns whether the command was carried out, or None if its reply was lost."""
        # Half of the commands look for an open case first, and name it if there is one.
        case = session.execute(CREATED_AT, [key]).fetchone() if random.random() < 0.5 else None
        statement = (STATEMENTS_FOR_A_CASE if case else STATEMENTS)[command]
        line: dict[str, Any] = {"key": key, "operator": command, "sent": time.monotonic()}
        if command == "resolve":
            line["status"] = random.choice([200, 402])
            line["response"] = json.dumps({"code": "settled", "detail": uuid.uuid4().hex})
        if case:
            line["created_at"] = case[0].isoformat()
        done: bool | None
        try:
            [(done,)] = session.execute(statement, {"principal": PRINCIPAL, **line})
        except psycopg.errors.ObjectNotInPrerequisiteState:
            done = False
        except (psycopg.OperationalError, psycopg.InternalError):
            done = None
        self.recorder.write({**line, "received": time.monotonic(), "done": done})
        return done

    def request(self, key: str, behaviour: str = "") -> Response | None:
        return self.recorder.request(random.choice(self.senders), key, behaviour)

    def start_request(self, key: str, behaviour: str = "") -> threading.Thread:
        thread = threading.Thread(target=self.request, args=[key, behaviour], daemon=True)
        thread.start()
        return thread

    def run_beside_a_retry(self, session: Session, command: str, key: str) -> bool | None:
        retry = self.start_request(key)
        time.sleep(random.uniform(0, 0.01))  # so that either of the two can be first
        try:
            return self.run(session, command, key)
        finally:
            retry.join()

    def at_random(self, session: Session) -> bool:
        """Takes an open case, which the clients then retry, or else any key that they are using."""
        listed = session.execute("SELECT key::text FROM idempotency_unknown_outcomes()")
        cases = [key for (key,) in listed if not self.recorder.is_reserved(key)]
        key = random.choice(cases or self.recorder.keys)
        if self.recorder.is_reserved(key):
            return False
        self.recorder.bring_back(key)
        return bool(self.run(session, random.choice(list(STATEMENTS)), key))

    def after_a_success(self, session: Session) -> bool:
        """Replays before and after the resolve show whether it has changed the response."""
        key = self.recorder.reserved_key()
        self.request(key)
        return (
            is_replay(self.request(key))
            and self.run_beside_a_retry(session, "resolve", key) is not None
            and is_replay(self.request(key))
        )

    def after_a_failure(self, command: str, session: Session) -> bool:
        key = self.recorder.reserved_key()
        failure = self.request(key, "status=500")
        return (
            failure is not None
            and "demo_status_after_write" in failure[1]
            and bool(self.run_beside_a_retry(session, command, key))
            and is_answered(command, self.request(key))
        )

    def beside_a_handler(self, command: str, session: Session) -> bool:
        """Holds a handler after its write until it counts as silent and the command is done."""
        key, gate = self.recorder.reserved_key(), GATE_LOCKS[command]
        session.execute("SELECT pg_advisory_lock(%s)", [gate])
        handler = self.start_request(key, f"linger={gate}")
        done: bool | None = False
        try:
            while done is False and handler.is_alive() and not self.is_over.wait(0.1):
                if not session.execute(WAITING, [gate]).rowcount:
                    continue
                # After a release, the key goes to a retry or back to the handler that ends.
                run = random.choice([self.run, self.run_beside_a_retry])
                done = run(session, command, key)
            was_alive = bool(session.execute(WAITING, [gate]).rowcount)
            session.execute("SELECT pg_advisory_unlock(%s)", [gate])
        except psycopg.Error:
            session.close()  # opens the gate
            raise
        finally:
            handler.join()
        return self.request(key) is not None and bool(done) and was_alive
