"""Deadlines and read-only sessions, as far as the conformance rules about failovers leave them."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import asyncpg
import django.db
import django.test
import psycopg2
import pytest
from conftest import ROOT
from database import effects, new_key, sql
from own_commits import configured, wait_until
from proxy import Fate, Proxy
from services import PATIENCE, Middleware, parts_of
from sqlalchemy import event

from pg_idempotency._sql.watchdog import watchdog

TIMEOUT = 2  # seconds
Start = Callable[..., Any]
Stall = Callable[[str], None]

in_both_modes = pytest.mark.parametrize("atomic", [True, False], ids=["atomic", "own commits"])


@pytest.fixture(autouse=True)
def new_stores(monkeypatch: Any) -> None:
    monkeypatch.setattr("pg_idempotency.django._stores", {})


@pytest.fixture
def start_impatient(start: Start) -> Iterator[Start]:
    def start_service(kind: str, **options: Any) -> Any:
        if kind == "django":
            return start(kind, **options)
        return start(kind, database_timeout=TIMEOUT, **options)

    with django.test.override_settings(IDEMPOTENCY_DATABASE_TIMEOUT=TIMEOUT):
        yield start_service


@pytest.fixture
def stall(proxy: Proxy) -> Iterator[Stall]:
    """The next statement with a word gets no reply before the test ends."""
    is_over = threading.Event()

    def stall_at(word: str) -> None:
        def fate_of(request: bytes) -> Fate:
            if word.encode() not in request:
                return Fate.PASS
            proxy.come_back()
            is_over.wait(PATIENCE)
            return Fate.LOSE_REQUEST

        proxy.fate_of = fate_of

    with configured("wait_timeout", "100ms"):
        yield stall_at
        is_over.set()


@pytest.fixture
def slow_trigger() -> Iterator[None]:
    """A test can create triggers with the function slow()."""
    sql(f"""CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep({TIMEOUT + 0.5}); RETURN NEW; END'""")
    yield
    sql("DROP FUNCTION slow CASCADE")


def write_order(context: Any) -> None:
    context.write("order")


def set_command_timeout(service: Any, seconds: float) -> None:
    @event.listens_for(service.engine, "do_connect")
    def add_timeout(dialect: Any, record: Any, arguments: Any, parameters: Any) -> None:
        parameters["command_timeout"] = seconds


@pytest.mark.parametrize("word", ["pg_proc", "SAVEPOINT idempotency"])
def test_statement_has_a_deadline(
    stall: Stall, start_impatient: Start, kind: str, word: str, caplog: Any
) -> None:
    service = start_impatient(kind)
    service.handle(lambda context: context.execute("DO $$ BEGIN END $$"))  # it is sent alone
    stall(word)
    # If the stalled session has the key, another attempt gets a 409.
    assert service.post().status in (201, 409, 503)
    assert "did not reply" in caplog.text


def test_mark_is_repeated_after_its_deadline(
    stall: Stall, start_impatient: Start, kind: str, caplog: Any
) -> None:
    service = start_impatient(kind, atomic=False)
    service.handle(lambda context: context.mark_effect())
    stall("idempotency_mark(")
    assert service.post().status == 201
    assert "did not reply" in caplog.text


def test_rollback_after_a_replay_has_a_deadline(
    stall: Stall, start_impatient: Start, kind: str, caplog: Any
) -> None:
    service, key = start_impatient(kind), new_key()
    service.handle(write_order)
    service.post(key)
    stall("ROLLBACK")
    assert service.post(key).is_replay
    assert "did not reply" in caplog.text


@in_both_modes
@pytest.mark.usefixtures("slow_trigger")
def test_deferred_trigger_of_the_handler_has_no_deadline(
    start_impatient: Start, kind: str, atomic: bool
) -> None:
    sql("""CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON effects
        INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()""")
    service = start_impatient(kind, atomic=atomic)
    service.handle(write_order)
    assert (service.post().status, effects()) == (201, ["order"])


@pytest.mark.all_frameworks
@pytest.mark.parametrize("kind", ["flask", "fastapi-async"])
@pytest.mark.usefixtures("slow_trigger")
def test_claim_also_gets_the_time_to_wait_for_a_key(start_impatient: Start, kind: str) -> None:
    sql("CREATE TRIGGER slow BEFORE INSERT ON idempotency_keys FOR ROW EXECUTE FUNCTION slow()")
    service = start_impatient(kind, atomic=False)
    if kind == "fastapi-async":
        set_command_timeout(service, TIMEOUT)
    service.handle(write_order)
    assert service.post().status == 201


@pytest.fixture
def rival() -> Iterator[Any]:
    """A cursor in a transaction of its own."""
    connection = psycopg2.connect("")
    yield connection.cursor()
    connection.close()


def test_close_outlasts_a_lock_without_leaving_backends(
    start_impatient: Start, kind: str, rival: Any, monkeypatch: Any, caplog: Any, server_log: Any
) -> None:
    def write_and_lock(context: Any) -> None:
        context.write("order")
        rival.execute("LOCK idempotency_keys")

    for name in "CLOSE_SECONDS", "BACKGROUND_SECONDS":
        monkeypatch.setattr(f"pg_idempotency._own_commits.exchange.{name}", 0)
    with configured("wait_timeout", "100ms"):
        service, key = start_impatient(kind, atomic=False), new_key()
        service.handle(write_and_lock)
        assert service.post(key).status == 201
        assert "did not reply" not in caplog.text
        wait_until(lambda: server_log().count("due to lock timeout") >= 3)
        rival.connection.rollback()
        wait_until(lambda: service.post(key).is_replay)


@pytest.mark.usefixtures("slow_trigger")
def test_cancelled_request_sends_no_cancel_request_to_its_commit(
    start: Start, rival: Any, monkeypatch: Any
) -> None:
    async def send_and_cancel() -> None:
        headers = {"Idempotency-Key": new_key()}
        call = service.call("POST", f"{service.path}/a", headers, parts_of(b""))
        request = asyncio.ensure_future(call)
        while not sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'advisory'"):
            await asyncio.sleep(0.01)
        request.cancel()
        await asyncio.wait([request], timeout=30)
        assert request.cancelled()  # although its commit is still waiting

    def note_cancel(*arguments: Any) -> None:
        cancels.append(arguments)
        cancel(*arguments)

    # A cancel request can lose its race with the end of the connection, so we watch the driver.
    cancels, cancel = [], asyncpg.Connection._cancel_current_command
    monkeypatch.setattr(asyncpg.Connection, "_cancel_current_command", note_cancel)
    service = start("fastapi-async")
    service.handle(lambda context: context.write(new_key()))
    sql("""CREATE OR REPLACE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END';
        CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON idempotency_keys
        INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()""")
    rival.execute("SELECT pg_advisory_xact_lock(1)")
    service.wait_for(send_and_cancel())
    rival.connection.rollback()
    assert (cancels, service.post().status) == ([], 201)


def test_reply_that_arrives_while_the_event_loop_is_blocked_is_in_time(
    start_impatient: Start,
) -> None:
    service = start_impatient("fastapi-async")
    service.handle(write_order)

    @event.listens_for(service.engine, "before_cursor_execute")
    def block(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        if "idempotency_close" in statement:
            service.loop.call_soon(time.sleep, TIMEOUT + 0.1)

    assert (service.post().status, service.runs) == (201, 1)


def run_with_watchdog(program: str) -> None:
    imports = "import os, threading, time\nfrom pg_idempotency._sql.watchdog import watchdog\n"
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "client/python")}
    command = [sys.executable, "-c", imports + textwrap.dedent(program)]
    subprocess.run(command, env=environment, check=True, timeout=PATIENCE)


def test_frozen_process_gets_time_to_read_its_reply() -> None:
    run_with_watchdog("""
        began, is_called = time.monotonic(), threading.Event()
        watchdog.add(is_called.set, 2)
        os.system(f"kill -STOP {os.getpid()}; sleep 2.1; kill -CONT {os.getpid()}")
        is_called.wait()
        assert time.monotonic() - began > 3
        """)


def test_tests_that_join_threads_or_run_them_inline_do_not_meet_the_watchdog() -> None:
    run_with_watchdog("""
        threading.Thread.start = None
        watchdog.add(print, 3600)
        assert threading.enumerate() == [threading.main_thread()]
        """)


def test_longer_command_timeout_wins(start: Start) -> None:
    service = start("fastapi-async", database_timeout=1e-6)
    set_command_timeout(service, PATIENCE)
    service.handle(write_order)
    assert service.post().status == 201


def test_handler_keeps_its_command_timeout(start: Start) -> None:
    service = start("fastapi-async")
    set_command_timeout(service, TIMEOUT)
    service.handle(lambda context: context.execute(f"SELECT pg_sleep({PATIENCE / 2})"))
    assert service.post().status >= 500


def test_request_without_a_key_has_no_deadline(service: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr("pg_idempotency._sql.driver.Driver._within", None)
    service.handle(write_order)
    assert service.post(key=False).status == 201


@in_both_modes
def test_django_does_not_replace_a_prepared_read_only_session(start: Start, atomic: bool) -> None:
    def principal(request: Any) -> str:
        django.db.connection.cursor().execute("SET default_transaction_read_only = on")
        return "someone"

    service = start("django", principal=principal, atomic=atomic)
    service.handle(write_order)
    assert (service.post().status, effects()) == (503 if atomic else 500, [])


@pytest.mark.parametrize("seconds", [0, -1, "5", True, float("nan")])
def test_invalid_timeout_fails_at_the_start(start: Start, seconds: object) -> None:
    with pytest.raises(ValueError, match="database_timeout"):
        start("flask", database_timeout=seconds)
    with django.test.override_settings(IDEMPOTENCY_DATABASE_TIMEOUT=seconds):
        with pytest.raises(ValueError, match="IDEMPOTENCY_DATABASE_TIMEOUT"):
            Middleware(lambda request: None)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_process_has_only_its_own_alarms() -> None:
    parent, calls, is_called = os.getpid(), [], threading.Event()
    watchdog.add(lambda: calls.append(os.getpid()), 0.2)
    child = os.fork()
    if child == 0:
        watchdog.add(is_called.set, 0.3)
        os._exit(0 if is_called.wait(PATIENCE) and set(calls) <= {parent} else 1)
    assert os.waitpid(child, 0)[1] == 0
