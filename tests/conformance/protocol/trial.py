"""The tools of a test: a user and a key of its own, requests, and a view of the database."""

import collections
import contextlib
import json
import secrets
import time
import urllib.parse
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import proxy
import psycopg
from client import Call, Request, Response
from script import KILL_SESSION, ORDER, Headers, hook, quote, script, sql

Connection = psycopg.Connection[tuple[Any, ...]]

POOL_SIZE = 4
GATE_LOCK = 4711  # as in setup.sql
DAY = 86400
STATUS_UNMARKED = 100
# A handler that loses its connection after an attempt of this length does not run again.
LONG_ATTEMPT_SECONDS = 1
TRIES_ON_A_SLOW_MACHINE = 10
COUNT_ATTEMPTS = "SELECT last_value - (NOT is_called)::integer FROM conformance.attempts"
RESET_ATTEMPTS = "SELECT setval('conformance.attempts', 1, false)"


class Failure(Exception):
    """The service has broken a rule."""


@dataclass
class Target:
    urls: list[urllib.parse.SplitResult]  # one for each process of the service
    database: Connection
    rival: Connection  # plays another process of the service
    timeout: float
    log: Path | None = None
    proxy_port: int | None = None
    secrets: Sequence[str] = ()  # those of the service, or none if it stores plain rows
    is_behind_proxy: bool = False  # once a test has seen that


def new_key(age: float = 0) -> str:
    """Returns a UUIDv7 that was made so many seconds ago."""
    milliseconds = int((time.time() - age) * 1000)
    random = secrets.token_hex(9)
    return str(uuid.UUID(f"{milliseconds:012x}7{random[:3]}8{random[3:]}"))


def expect(actual: object, expected: object, subject: str) -> None:
    if actual != expected:
        raise Failure(f"{subject}: expected {expected!r}, got {actual!r}")


def expect_fresh(response: Response, status: int = 201) -> None:
    expect((response.status, response.is_replay), (status, False), f"status, replay of {response}")


def expect_replay(response: Response, first: Response) -> None:
    expect((response.status, response.is_replay), (first.status, True), f"replay in {response}")
    expect(response.body, first.body, "body of the replay")


def expect_problem(response: Response, status: int, code: str) -> None:
    expect(response.status, status, f"status of {response}")
    expect(response.json()["code"], code, "code of the problem")
    media_type = (response.header("Content-Type") or "").split(";")[0]
    expect(media_type, "application/problem+json", "Content-Type")


class Trial:
    """One run of one test."""

    def __init__(self, target: Target) -> None:
        self.user = str(uuid.uuid4())
        self.key = new_key()
        self.rival = target.rival
        self.secrets = target.secrets
        self.processes = len(target.urls)
        self.remark = ""  # a measurement, which is printed with the result
        self._target = target
        self._calls: list[Call] = []
        self._requests_by_key: collections.Counter[str] = collections.Counter()
        self.value("INSERT INTO principals (id) VALUES (%s) RETURNING id", self.user)
        self.value(RESET_ATTEMPTS)
        target.database.execute("DELETE FROM conformance.effects")

    def close(self) -> None:
        self.rival.rollback()
        for call in self._calls:
            call.close()

    def start(
        self,
        handler: str = ORDER,
        route: str = "/plain",
        *,
        body: bytes = b"{}",
        content_type: str = "application/json",
        key: str | None = None,
        user: str | None = None,
        headers: Headers = (),
        is_whole: bool = True,
        method: str = "POST",
        has_length: bool = True,
        process: int | None = None,
    ) -> Call:
        """Sends a request, by default with the test's key and user. An empty one is left out."""
        key = self.key if key is None else key
        usual = [
            ("Idempotency-Key", key),
            ("User", self.user if user is None else user),
            ("Content-Type", content_type),
            ("Script", handler),
        ]
        headers = [*(header for header in usual if header[1]), *headers]
        request = Request(self.path(route), headers, body, is_whole, method, has_length)
        url = self._next_url(key) if process is None else self._target.urls[process]
        self._calls.append(Call(url, request, self._target.timeout))
        return self._calls[-1]

    def _next_url(self, key: str) -> urllib.parse.SplitResult:
        """A retry goes to the next process. New keys go to the first, so they can fill its pool."""
        url = self._target.urls[self._requests_by_key[key] % self.processes]
        self._requests_by_key[key] += 1
        return url

    def post(self, handler: str = ORDER, route: str = "/plain", **request: Any) -> Response:
        """Takes the arguments of start, and waits for the response."""
        return self.start(handler, route, **request).response()

    def post_with_short_attempts(
        self, attempts: int, handler: str, route: str = "/plain", **request: Any
    ) -> Response:
        """Posts a handler that has to run so many times, although it may lose its connection.

        On a slow machine an attempt can be long, and then the library is right to give up early.
        Such a request shows nothing, so it is repeated. Each try replaces the test's key.
        """
        for _ in range(TRIES_ON_A_SLOW_MACHINE):
            self.key = new_key()
            self.value(RESET_ATTEMPTS)
            began = time.monotonic()
            response = self.post(handler, route, **request)
            was_long = time.monotonic() - began >= LONG_ATTEMPT_SECONDS
            if not (was_long and response.status == 503 and self.attempts() < attempts):
                return response
            self.expect_nothing_committed()
        raise Failure(f"each try took a second, and got a 503 before attempt {attempts}")

    def members(self, route: str) -> dict[str, object]:
        """Returns the argument of idempotency_open for the test's usual request."""
        query = "SELECT encode(idempotency_fingerprint('POST', %s, '{}'), 'hex')"
        return {
            "user": self.user,
            "key": self.key,
            "action": f"conformance.{route}",
            "fingerprint": self.value(query, self.path(f"/{route}")),
        }

    def open_in_another_process(self, route: str, step: str | None = None) -> str:
        """Claims the test's key on the connection rival, and returns the claim."""
        request = self.members(route) | {"step": step}
        query = "SELECT next, claim::text FROM idempotency_open(%s)"
        [(next_step, claim)] = self.rival.execute(query, [json.dumps(request)]).fetchall()
        expect(next_step, "run", "next in the other process")
        return str(claim)

    @property
    def address(self) -> str:
        return self._target.urls[0].netloc

    def path(self, route: str) -> str:
        return self._target.urls[0].path.rstrip("/") + route

    def value(self, query: str, *parameters: object) -> Any:
        row = self._target.database.execute(query, parameters).fetchone()
        return None if row is None else row[0]

    def execute(self, statement: str) -> None:
        self._target.database.execute(statement)

    def stored(self, expression: str) -> Any:
        """Evaluates SQL on the row of the test's key. Returns None if there is no row."""
        query = f"SELECT {expression} FROM idempotency_keys WHERE key = %s"
        return self.value(query, self.key)

    def log_lines(self) -> list[str]:
        assert self._target.log is not None
        return self._target.log.read_text(errors="replace").splitlines()

    def effects(self) -> list[str]:
        return list(self.value("SELECT ARRAY(SELECT name FROM conformance.effects ORDER BY 1)"))

    def take_effects(self) -> list[str]:
        effects = self.effects()
        self._target.database.execute("DELETE FROM conformance.effects")
        return effects

    def expect_effects(self, *names: str) -> None:
        expect(self.effects(), sorted(names), "committed effects")

    def expect_effects_after_hooks(self, *names: str, route: str = "/plain") -> None:
        """Hooks can run after the response, so this waits for the hook of a later request."""
        expect_fresh(self.post(script(hook("later")), route, key=new_key()))
        expected = {"later", *names}
        self.wait_until(lambda: expected <= set(self.effects()), f"the effects {expected}")
        self.expect_effects("later", *names)

    def attempts(self) -> int:
        return int(self.value(COUNT_ATTEMPTS))

    def expect_attempts(self, count: int) -> None:
        expect(self.attempts(), count, "attempts")

    def expect_nothing_committed(self) -> None:
        """A claim without a mark does not count, because a retry can take it over."""
        self.expect_effects()
        expect(self.stored(f"nullif(response_status, {STATUS_UNMARKED})"), None, "stored status")

    def expect_proxy(self, route: str = "/plain") -> None:
        """Without the proxy, a test that relies on the forbidden word would always pass."""
        if self._target.is_behind_proxy:
            return
        handler = script(sql(f"SELECT '{proxy.FORBIDDEN.decode()}'"))
        response = self.post(handler, route, key=new_key())
        if response.status == 201:
            raise Failure("the service does not connect through proxy.py")
        self._target.is_behind_proxy = True

    def tell_proxy(self, method: str, **arguments: object) -> dict[str, int]:
        assert self._target.proxy_port is not None
        return proxy.call(self._target.proxy_port, method, **arguments)

    def wait_until(self, has_happened: Callable[[], object], event: str) -> None:
        deadline = time.monotonic() + self._target.timeout
        while not has_happened():
            if time.monotonic() > deadline:
                raise Failure(f"waited in vain for {event}")
            time.sleep(0.005)

    @contextlib.contextmanager
    def closed_gate(self) -> Iterator[None]:
        """Handlers that reach the gate wait there until the block ends."""
        self.value("SELECT pg_advisory_lock(%s)", GATE_LOCK)
        try:
            yield
        finally:
            self.value("SELECT pg_advisory_unlock(%s)", GATE_LOCK)

    @contextlib.contextmanager
    def trigger_on_key(
        self, moment: Literal["claim", "mark", "close"], statement: str
    ) -> Iterator[None]:
        """Runs the statement whenever a key of the test's user is claimed, marked or stored."""
        event, condition = {
            "claim": ("INSERT", "NEW.state = 'in_progress'"),
            "mark": ("INSERT OR UPDATE", "NEW.response_status = 101"),
            "close": ("UPDATE", "NEW.state = 'completed'"),
        }[moment]
        with self._trigger(f"AFTER {event}", condition, f"run_argument({quote(statement)})"):
            yield

    def losing_marks(self) -> contextlib.AbstractContextManager[None]:
        """Each mark of the test's user seems to succeed, but does not stay in the row."""
        is_mark = "NEW.response_status = 101 AND NOT NEW.response_body ? 'first_status'"
        return self._trigger("BEFORE INSERT OR UPDATE", is_mark, "lose_mark()")

    @contextlib.contextmanager
    def outage_after_a_lost_mark(self) -> Iterator[None]:
        """Close loses its session, whether it would free the key or make it an open case."""
        kill = f"run_argument({quote(KILL_SESSION)})"
        with (
            self._trigger("AFTER DELETE", "true", kill),
            self._trigger("AFTER UPDATE", "NEW.response_body ? 'first_status'", kill),
        ):
            yield

    def counting_opens(self) -> contextlib.AbstractContextManager[None]:
        """Counts the calls of idempotency_open for the test's user, which opens() returns."""
        return self._trigger("BEFORE INSERT", "true", "count_attempt()")

    def opens(self) -> int:
        if not self._has_triggers_on_workers():
            return self.attempts()
        query = "SELECT sum(result::integer) FROM run_command_on_workers(%s)"
        return int(self.value(query, COUNT_ATTEMPTS))

    def _has_triggers_on_workers(self) -> bool:
        """Citus runs a trigger where its row is, and each worker has its own count of attempts."""
        return bool(self.value("SELECT to_regproc('run_command_on_workers')"))

    @contextlib.contextmanager
    def _trigger(self, event: str, condition: str, call: str) -> Iterator[None]:
        if self._has_triggers_on_workers():
            self.value("SELECT count(*) FROM run_command_on_workers(%s)", RESET_ATTEMPTS)
        name = "conformance_" + event.lower().replace(" ", "_")
        row = "OLD" if event.endswith("DELETE") else "NEW"
        self._target.database.execute(
            f"""CREATE TRIGGER {name} {event} ON idempotency_keys FOR EACH ROW
                WHEN ({row}.principal_id = '{self.user}' AND {condition})
                EXECUTE FUNCTION conformance.{call}"""
        )
        try:
            yield
        finally:
            self._target.database.execute(f"DROP TRIGGER {name} ON idempotency_keys")

    def wait_at_gate(self, handlers: int = 1) -> None:
        self.wait_until(lambda: self.waiting("advisory") >= handlers, f"{handlers} at the gate")

    def waiting_for_keys(self) -> int:
        """On Citus the row is on a worker, so a retry waits for a lock on the coordinator."""
        return self.waiting("transactionid") + self.waiting("userlock")

    def waiting(self, lock_type: str) -> int:
        """Counts the sessions of this database that wait for a lock of this type."""
        query = """SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
                   WHERE locktype = %s AND NOT granted AND datname = current_database()"""
        return int(self.value(query, lock_type))
