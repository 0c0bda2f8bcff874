"""Failovers that reset no connection, and a new password. Each rule also runs without a key.

These rules need Linux, and a service with short timeouts, so they have a run of their own. Pass
check.py --log, and --failover with the proxy's port. Each rule prints the seconds until recovery,
with and without a key. For that run:

- Give the application the timeout in APPLICATION_TIMEOUT (seconds), in the way that is usual for
  its driver, and let it drop a connection on which a handler has got 25006.
- If your library has an option for its deadline, set it to LIBRARY_TIMEOUT. A library without any
  deadline lacks the feature deadlines.
- Add POST /password. It changes the application's password to the header Password, in the usual way
  of its driver, and responds with 204.

Our scripts set both timeouts to 1, as in apps/run.sh --failover flask. The rules mostly wait, so
the scripts run two halves side by side, each with a server of its own. With FAILOVERS=defaults,
they measure the recovery with the defaults of the library and of the server.
"""

import contextlib
import re
import secrets
import time
from collections.abc import Callable, Iterator
from typing import Literal

from client import Call, Response
from proxy import GO_SILENT, GO_SILENT_AT_END, STALL, STALL_AT_END
from rules import rule_for_both
from script import GATE, Action, action, commit, in_attempts, notice, script, sql, write
from trial import POOL_SIZE, Failure, Trial, expect, new_key

# A request with a key may need this much longer to recover than one without.
EXTRA_SECONDS = 15
RECONNECTS_PER_SECOND = 5
NO_REPLY = "did not reply"
SILENCE = f"{NO_REPLY}|timed? ?out|lost.*connection|connection.*lost"
READ_ONLY = "read-only"


class Customer:
    """Sends orders, either all with a key or all without. Each order writes a row with its name."""

    def __init__(self, t: Trial, route: str, has_key: bool) -> None:
        self.has_key = has_key
        self._t = t
        self._route = route
        self._names: list[str] = []

    def start(self, *actions: Action) -> Call:
        self._names.append(new_key())
        return self._send(self._names[-1], *actions)

    def succeeds(self, *actions: Action) -> bool:
        return self.start(*actions).response().status == 201

    def recover(self) -> None:
        """Orders until the service works, and until it has all of its connections."""
        self._t.wait_until(lambda: all(self.succeeds() for _ in range(POOL_SIZE)), "a recovery")
        self._t.wait_until(self._fills_the_pool, "a whole pool")
        if self.has_key and self._route == "/own":
            self._t.wait_until(self._marks_first, "the connection for marks")

    def expect_no_write_twice(self) -> None:
        """Retries each order. Only with own commits can a failure leave its outcome unknown."""
        for name in self._names:
            retry = self._retry(name)
            rows = self._t.effects().count(name)
            if self._route == "/own" and b"outcome_unknown" in retry.body:
                expect(rows <= 1, True, f"at most one of {rows} rows")
            else:
                expect((retry.status, rows), (201, 1), f"status and rows after {retry}")

    def expect_last_order_to_succeed(self) -> None:
        if self.has_key:
            retry = self._retry(self._names[-1])
            expect(retry.status, 201, f"status of {retry}")

    def _send(self, name: str, *actions: Action) -> Call:
        handler = script(write(name), *actions)
        return self._t.start(handler, self._route, key=name if self.has_key else "")

    def _retry(self, name: str) -> Response:
        responses: list[Response] = []

        def is_final() -> bool:
            responses.append(self._send(name).response())
            return responses[-1].status < 500 and not responses[-1].is_in_progress

        self._t.wait_until(is_final, "a final response to a retry")
        return responses[-1]

    def _marks_first(self) -> bool:
        return self._t.post(script(action("mark")), self._route, key=new_key()).status == 201

    def _fills_the_pool(self) -> bool:
        with self.at_gate(POOL_SIZE) as calls:
            pass
        return {call.response().status for call in calls} == {201}

    @contextlib.contextmanager
    def at_gate(self, orders: int) -> Iterator[list[Call]]:
        """Holds each order in its handler, unless it has failed on its way there."""
        with self._t.closed_gate():
            calls = [self.start(GATE) for _ in range(orders)]
            self._t.wait_until(
                lambda: self._t.waiting("advisory") + sum(map(Call.has_response, calls)) >= orders,
                f"{orders} at the gate",
            )
            yield calls


def seconds_to_recover(t: Trial, customer: Customer, fault: Callable[[Customer], object]) -> float:
    began = time.monotonic()
    try:
        fault(customer)
        customer.recover()
        return time.monotonic() - began
    finally:
        t.tell_proxy("end_failover")


def compare(t: Trial, route: str, fault: Callable[[Customer], object], logged: str = "") -> None:
    """Lets the same fault meet a customer without keys, and then one with keys."""
    plain, keyed = Customer(t, route, has_key=False), Customer(t, route, has_key=True)
    plain.recover()
    without_key = seconds_to_recover(t, plain, fault)
    keyed.recover()
    with expecting_in_log(t, logged):
        with_key = seconds_to_recover(t, keyed, fault)
    t.remark = f"recovery: {without_key:.1f} s without a key, {with_key:.1f} s with one"
    if with_key > without_key + EXTRA_SECONDS:
        raise Failure(t.remark)
    plain.recover()
    keyed.expect_no_write_twice()


@contextlib.contextmanager
def expecting_in_log(t: Trial, pattern: str) -> Iterator[None]:
    old_lines = len(t.log_lines())
    yield
    t.wait_until(
        lambda: re.search(pattern, "\n".join(t.log_lines()[old_lines:]), re.IGNORECASE),
        f"{pattern} in the log",
    )


@contextlib.contextmanager
def accident_at(t: Trial, moment: Literal["claim", "close"], accident: bytes) -> Iterator[None]:
    with t.trigger_on_key(moment, in_attempts(t.attempts() + 1, notice(accident))):
        yield


# Open connections drop every packet, and new ones work.


@rule_for_both("failover")
def silence_before_the_claim(t: Trial, route: str) -> None:
    """A pool may replace a dead connection before the library sees it, so no line is required."""
    compare(t, route, lambda _: t.tell_proxy("go_silent"))


@rule_for_both("failover")
def silence_during_the_handler(t: Trial, route: str) -> None:
    def fault(customer: Customer) -> None:
        with customer.at_gate(1) as [call]:
            t.tell_proxy("go_silent")
        call.response()

    compare(t, route, fault, SILENCE)


def compare_silence_at_the_end(t: Trial, route: str, accident: bytes) -> None:
    def fault(customer: Customer) -> None:
        if customer.has_key:
            with accident_at(t, "close", accident):
                customer.start().response()
            customer.expect_last_order_to_succeed()
        else:
            customer.start(commit(sql(in_attempts(1, notice(accident))))).response()

    compare(t, route, fault, SILENCE)


@rule_for_both("failover")
def silence_at_the_close(t: Trial, route: str) -> None:
    compare_silence_at_the_end(t, route, GO_SILENT)


@rule_for_both("failover")
def silence_at_the_commit(t: Trial, route: str) -> None:
    compare_silence_at_the_end(t, route, GO_SILENT_AT_END)


# One connection stays alive, but never replies, as behind a stuck proxy. TCP cannot notice that.


def expect_deadline(t: Trial, route: str, moment: Literal["claim", "close"], stall: bytes) -> None:
    plain, keyed = Customer(t, route, has_key=False), Customer(t, route, has_key=True)
    keyed.recover()
    try:
        with expecting_in_log(t, NO_REPLY), accident_at(t, moment, stall):
            call = keyed.start()
            t.wait_until(plain.succeeds, "a request without a key")
            status = call.response().status
        expect(status in (201, 503), True, f"201 or 503 in place of {status}")
        keyed.expect_last_order_to_succeed()
        t.wait_until(lambda: not t.tell_proxy("count")["stalled"], "the end of the connection")
        keyed.recover()
    finally:
        t.tell_proxy("end_failover")
    keyed.expect_no_write_twice()


@rule_for_both("failover", "deadlines")
def claim_has_a_deadline(t: Trial, route: str) -> None:
    expect_deadline(t, route, "claim", STALL)


@rule_for_both("failover", "deadlines")
def close_has_a_deadline(t: Trial, route: str) -> None:
    expect_deadline(t, route, "close", STALL)


@rule_for_both("failover", "deadlines")
def commit_has_a_deadline(t: Trial, route: str) -> None:
    expect_deadline(t, route, "close", STALL_AT_END)


@rule_for_both("failover")
def statement_of_the_handler_gets_no_new_deadline(t: Trial, route: str) -> None:
    def is_patient(customer: Customer) -> bool:
        """Tries twice, because a slow machine can make the library miss its own deadline."""
        customer.recover()
        return any(customer.succeeds(sql("SELECT pg_sleep(2.5)")) for _ in range(2))

    without_key = is_patient(Customer(t, route, has_key=False))
    expect(is_patient(Customer(t, route, has_key=True)), without_key, "success of a slow handler")


# Old sessions are read-only.


@rule_for_both("failover", "sessions")
def read_only_sessions_are_replaced(t: Trial, route: str) -> None:
    compare(t, route, lambda _: t.tell_proxy("turn_read_only"), READ_ONLY)


@rule_for_both("failover", "sessions")
def read_only_server_gets_no_storm_of_reconnects(t: Trial, route: str) -> None:
    logins: list[int] = []

    def fault(customer: Customer) -> None:
        began = time.monotonic()
        before = t.tell_proxy("turn_read_only", new_sessions_too=True)["logins"]
        for _ in range(4):
            for call in [customer.start() for _ in range(10)]:
                expect(call.response().status >= 500, True, "a failure")
        logins.append(t.tell_proxy("end_failover")["logins"] - before)
        allowed = logins[0] + RECONNECTS_PER_SECOND * (time.monotonic() - began + 2) + POOL_SIZE
        if logins[-1] > allowed:
            raise Failure(f"{logins[-1]} logins with keys, and {logins[0]} without")

    compare(t, route, fault, READ_ONLY)


@rule_for_both("failover")
def new_password_reaches_all_connections(t: Trial, route: str) -> None:
    def fault(_: Customer) -> None:
        password = secrets.token_hex(8)
        changed = t.post(route="/password", key="", headers=[("Password", password)])
        expect(changed.status, 204, "status of /password")
        t.tell_proxy("require_password", password=password)

    compare(t, route, fault)
