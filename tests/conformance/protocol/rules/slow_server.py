"""A server that is alive, but slower than any default deadline. The service sets no timeout.

To a client, a commit that waits for a synchronous standby looks like a dead server. But its backend
stays if you disconnect, and a cancelled commit succeeds without the standby. So a library keeps
these rules:

1. Never apply your default deadline to a round trip that commits, except until its BEGIN has
   replied. A write outside a transaction also commits.
2. End that wait only through TCP, or a timeout that the application has set.
3. Give up by closing the socket, and never let a cancel request reach a commit. If your driver
   cancels when its socket closes, stop waiting but leave the connection alone, unless the server
   has no synchronous standby.
4. If an own-commits close has a deadline, set a shorter lock_timeout. Restart its minute of retries
   after 55P03, 57014, 53300 or a missed deadline, because the server is only busy.
5. Wherever you recommend a client-side timeout, also recommend limits on the server for the
   service's role, which end the backends that have lost their client.

The tests stall the synchronous standby, lock the key table, and run a slow deferred trigger, each
for longer than a library's default deadline. Start the service without any timeout, connect it over
TCP on the same Linux machine without the proxy, and reset wait_timeout. Then pass check.py
--slow-server, as a superuser of a server that nothing else uses. Set WITHOUT_POOL=1 if your
framework opens a connection for each request.

Each rule takes a minute and a half, so our scripts run them side by side, as in apps/run.sh
--slow-server flask. Each prints the highest number of backends, how many of them had lost their
client, and the open cases.
"""

import contextlib
import math
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from client import Call, Response
from rules import rule, rule_for_both
from script import GATE, Action, at_commit, script, write
from trial import POOL_SIZE, Trial, expect, expect_fresh, new_key

# The longest default deadline is a minute, plus twice the wait for a key.
SLOW_SECONDS = 80
SECONDS_BETWEEN_ORDERS = 8
# A library may have a pool of its own, and one more connection for marks.
MAX_BACKENDS = math.inf if os.environ.get("WITHOUT_POOL") else 2 * POOL_SIZE + 1
BACKENDS = """SELECT ARRAY(SELECT client_port FROM pg_stat_activity
              WHERE datname = current_database() AND usename <> current_user)"""


class Orders:
    """Orders with keys. Each writes a row that is named after its key."""

    def __init__(self, t: Trial, route: str) -> None:
        self._t = t
        self._route = route
        self._keys: set[str] = set()
        self._pending: dict[Call, str] = {}
        self.acknowledged: set[str] = set()
        self.most_backends = 0
        self.most_abandoned = 0

    def send(self, key: str, *actions: Action) -> None:
        self._keys.add(key)
        self._pending[self._t.start(script(*actions), self._route, key=key)] = key

    @contextlib.contextmanager
    def in_their_handlers(self) -> Iterator[None]:
        """Holds one order before its write, and one after it."""
        expect_fresh(self._t.post(script(write()), self._route))
        before, after = new_key(), new_key()
        with self._t.closed_gate():
            self.send(before, GATE, write(before))
            self.send(after, write(after), GATE)
            self._t.wait_at_gate(2)
            yield

    def keep_ordering(self) -> None:
        """Sends new orders, retries those that fail, and watches the server's backends."""
        began = time.monotonic()
        without_client: set[int] = set()
        while time.monotonic() - began < SLOW_SECONDS:
            for key in [new_key(), *self._take_failures()]:
                self.send(key, write(key))
            time.sleep(SECONDS_BETWEEN_ORDERS)
            backends = set(self._t.value(BACKENDS))
            self.most_backends = max(self.most_backends, len(backends))
            # A healthy backend also outlives its client for a moment, so it has to be seen twice.
            self.most_abandoned = max(self.most_abandoned, len(backends & without_client))
            without_client = backends - connected_ports()
        self._take_failures()

    def finish(self) -> int:
        """Retries each order until its response is final. Returns the number of open cases."""
        for call in self._pending:
            call.response()
        cases = sum(self._is_open_case(key) for key in self._keys)
        self._t.remark = (
            f"{self.most_backends} backends, {self.most_abandoned} abandoned, {cases} open cases"
        )
        return cases

    def expect_no_pile_of_backends(self) -> None:
        is_bounded = self.most_abandoned == 0 and self.most_backends <= MAX_BACKENDS
        expect(is_bounded, True, f"backends within the pools ({self._t.remark})")

    def _take_failures(self) -> list[str]:
        failures = []
        for call in [call for call in self._pending if call.has_response()]:
            key = self._pending.pop(call)
            if call.response().status == 201:
                self.acknowledged.add(key)
            else:
                failures.append(key)
        return failures

    def _is_open_case(self, key: str) -> bool:
        response = self._retry(key)
        if response.is_in_progress:  # nobody closes this key, so skip the wait for its takeover
            self._t.execute("UPDATE idempotency_keys SET created_at = now() - interval '1 hour'")
            response = self._retry(key)
        rows = self._t.effects().count(key)
        if b"outcome_unknown" in response.body:
            expect(rows <= 1, True, f"at most one of {rows} rows")
            return True
        expect((response.status, rows), (201, 1), f"status and rows after {response}")
        return False

    def _retry(self, key: str) -> Response:
        return self._t.start(script(write(key)), self._route, key=key).final_response()


def connected_ports() -> set[int]:
    """The local ports of this machine's established TCP connections."""
    tables = [table.read_text() for table in Path("/proc/net").glob("tcp*")]
    rows = [line.split() for table in tables for line in table.splitlines()[1:]]
    return {int(local.split(":")[1], 16) for _, local, _, state, *_ in rows if state == "01"}


@contextlib.contextmanager
def stalled_standby(t: Trial) -> Iterator[None]:
    """Each commit waits for a standby that never connects. Until then, nobody sees its rows."""

    def require(standby: str) -> None:
        t.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{standby}'")
        t.execute("SELECT pg_reload_conf()")
        t.wait_until(lambda: t.value("SHOW synchronous_standby_names") == standby, "the reload")
        # The checkpointer tells the other processes. It reads the setting between two checkpoints.
        t.execute("CHECKPOINT")
        t.execute("CHECKPOINT")

    require("absent")
    try:
        yield
    finally:
        require("")


def committed(t: Trial) -> set[str]:
    """The effects, and the keys with a mark or a response. A bare claim need not be durable."""
    keys = t.value("""SELECT ARRAY(SELECT key || ' ' || response_status FROM idempotency_keys
           WHERE response_status <> 100)""")
    return {*t.effects(), *keys}


@rule_for_both("slow_server")
def stalled_standby_is_waited_for(t: Trial, route: str) -> None:
    orders = Orders(t, route)
    with contextlib.ExitStack() as stall:
        with orders.in_their_handlers():
            stall.enter_context(stalled_standby(t))
            on_standby = committed(t)
        orders.keep_ordering()
        only_on_primary = committed(t) - on_standby
    cases = orders.finish()
    expect(orders.acknowledged - on_standby, set(), f"early successes ({t.remark})")
    expect(only_on_primary, set(), f"cancelled commits ({t.remark})")
    orders.expect_no_pile_of_backends()
    expect(cases, 0, f"open cases ({t.remark})")


def order_while_the_keys_are_locked(t: Trial, route: str) -> Orders:
    orders = Orders(t, route)
    # In one transaction, a running handler has a lock on the table, so ours has to wait its turn.
    with ThreadPoolExecutor() as thread, orders.in_their_handlers():
        lock = thread.submit(t.rival.execute, "LOCK TABLE idempotency_keys")
        t.wait_until(lambda: lock.done() or t.waiting("relation"), "the lock")
    lock.result()
    orders.keep_ordering()
    t.rival.rollback()
    return orders


@rule_for_both("slow_server")
def locked_keys_pile_up_no_backends(t: Trial, route: str) -> None:
    orders = order_while_the_keys_are_locked(t, route)
    orders.finish()
    orders.expect_no_pile_of_backends()


@rule("slow_server", "own_commits")
def own_locked_keys_leave_no_open_case(t: Trial) -> None:
    expect(order_while_the_keys_are_locked(t, "/own").finish(), 0, "open cases")


@rule_for_both("slow_server")
def slow_deferred_trigger_succeeds(t: Trial, route: str) -> None:
    expect_fresh(t.post(script(write("first")), route, key=""))
    slow = at_commit(f"SELECT pg_sleep({SLOW_SECONDS})")
    plain = t.start(script(write("plain"), slow), route, key="")
    keyed = t.start(script(write("keyed"), slow), route)
    time.sleep(SLOW_SECONDS)
    expect_fresh(plain.response())
    expect_fresh(keyed.response())
    t.expect_effects("first", "plain", "keyed")
