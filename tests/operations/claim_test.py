"""The claim of own commits does not wait for the disk, and every other commit does.

The WAL writer is stopped, so WAL reaches the disk only if a commit waits for it.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time
import uuid
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from database_test import Session, run, value

OPEN = "SELECT claim FROM idempotency_open('{request}')"
WRITE = "INSERT INTO orders DEFAULT VALUES"
MARK = "SELECT idempotency_mark(%(principal_id)s, %(key)s, %(attempt)s)"
CLOSE = """SELECT next FROM idempotency_close(%s, '{"status": 201}', '{}')"""
SETUP = f"""
    INSERT INTO principals VALUES (idempotency_key('user', 'someone'));
    CREATE TABLE orders ();
    CREATE SEQUENCE numbers;
    CREATE FUNCTION write() RETURNS void LANGUAGE sql AS '{WRITE}';
    CREATE FUNCTION check_now() RETURNS void LANGUAGE sql AS 'SET CONSTRAINTS ALL IMMEDIATE'"""


class Server:
    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo
        self.session = self._connect()
        self._stopped: list[int] = []

    def _connect(self) -> Session:
        deadline = time.monotonic() + 120
        while True:
            try:
                return psycopg.connect(self.conninfo, autocommit=True)
            except psycopg.OperationalError:
                assert time.monotonic() < deadline, "the server has not come back"
                time.sleep(0.02)

    def stop_writers(self) -> None:
        """The background writer also stops, because it adds WAL of its own."""
        # The first claim of a session reads the catalogs, and pruning their pages adds WAL too.
        self.session.execute(opening())
        self.session.execute("TRUNCATE orders; CHECKPOINT")
        query = """SELECT pid FROM pg_stat_activity
                   WHERE backend_type IN ('walwriter', 'background writer')
                   AND wait_event_type = 'Activity'"""
        while len(idle := self.session.execute(query).fetchall()) < 2:
            time.sleep(0.02)
        self._stopped = [pid for (pid,) in idle]
        self.signal_writers(signal.SIGSTOP)

    def signal_writers(self, number: int) -> None:
        for pid in self._stopped:
            with contextlib.suppress(ProcessLookupError):  # a crash ends them all
                os.kill(pid, number)

    def crash(self) -> None:
        """PostgreSQL ends every process after one was killed, and recovers from its WAL."""
        self.signal_writers(signal.SIGKILL)
        self._stopped = []
        with pytest.raises((psycopg.OperationalError, psycopg.errors.CrashShutdown)):
            self.session.execute("SELECT pg_sleep(120)")
        self.session = self._connect()

    def is_on_disk(self) -> bool:
        # The insert position also counts the header of a page that has no record yet.
        gap = value(self.session, "SELECT pg_current_wal_insert_lsn() - pg_current_wal_flush_lsn()")
        return bool(gap in (0, 24, 40))


@pytest.fixture(scope="module", params=["up", "portable"])
def installed(request: pytest.FixtureRequest) -> Iterator[Server]:
    folder = f"/tmp/claim-{uuid.uuid4().hex[:8]}"
    options = ["-c", "autovacuum=off", "-c", "checkpoint_timeout=1d"]
    conninfo = run("tests/support/cluster.sh", "start", folder, *options).decode().strip()
    try:
        run("migrations/migrate", request.param, conninfo)
        started = Server(conninfo)
        started.session.execute(SETUP)
        yield started
    finally:
        run("tests/support/cluster.sh", "stop", folder)


@pytest.fixture
def server(installed: Server) -> Iterator[Server]:
    installed.stop_writers()
    yield installed
    installed.signal_writers(signal.SIGCONT)
    installed.session.rollback()


def opening(key: str = "") -> str:
    """Returns the statement of a new attempt."""
    request = {"user": "someone", "action": "a", "fingerprint": "ab" * 32, "key_format": "text"}
    request |= {"key": key or uuid.uuid4().hex, "attempt": str(uuid.uuid4())}
    return OPEN.format(request=json.dumps(request))


def write_with_mark(session: Session, claim: dict[str, Any]) -> None:
    with session.transaction():
        session.execute(WRITE)
        session.execute(MARK, claim)


@pytest.mark.parametrize(
    "messages", [["{open}"], ["BEGIN", "{open}", "COMMIT"], ["BEGIN; {open}; COMMIT"]], ids=str
)
@pytest.mark.parametrize("prepare", [False, True], ids=["simple", "extended"])
def test_claim_alone_does_not_wait(server: Server, messages: list[str], prepare: bool) -> None:
    for message in messages:
        statement = message.format(open=opening())
        server.session.execute(statement, prepare=prepare and ";" not in message)
    assert not server.is_on_disk()
    server.session.execute(WRITE)
    assert server.is_on_disk()


@pytest.mark.parametrize(
    "messages",
    [
        ["BEGIN", WRITE, "{open}", "COMMIT"],
        ["BEGIN", "{open}", WRITE, "COMMIT"],
        ["BEGIN", "{open}", "SAVEPOINT s", WRITE, "COMMIT"],
        ["BEGIN", "SAVEPOINT s", "{open}", "ROLLBACK TO s", WRITE, "COMMIT"],
        ["BEGIN", "{open}", "SELECT setval('numbers', 7)", "COMMIT"],
        ["BEGIN", "{open}", "SELECT pg_logical_emit_message(true, 'a', 'b')", "COMMIT"],
        ["BEGIN", "{open}", "DECLARE c CURSOR WITH HOLD FOR SELECT write()", "COMMIT", "CLOSE c"],
        ["BEGIN", "{open}", "SET CONSTRAINTS ALL IMMEDIATE", WRITE, "COMMIT"],
        ["BEGIN", "{open}", "SELECT check_now()", WRITE, "COMMIT"],
        ["BEGIN", "SET CONSTRAINTS ALL IMMEDIATE", "{open}", WRITE, "COMMIT"],
        ["BEGIN", "{open}", "COMMIT AND CHAIN", WRITE, "COMMIT"],
        ["{open}; " + WRITE],
        ["SELECT write() FROM ({open}) AS opened"],
        ["INSERT INTO orders SELECT FROM ({open}) AS opened"],
    ],
    ids=str,
)
def test_claim_beside_another_write_waits(server: Server, messages: list[str]) -> None:
    for message in messages:
        server.session.execute(message.format(open=opening()))
    assert server.is_on_disk()


def test_attempt_whose_claim_a_crash_has_lost_cannot_write(server: Server) -> None:
    lost = value(server.session, opening("lost"))
    server.crash()
    with pytest.raises(psycopg.Error, match="crash") as before_the_retry:
        write_with_mark(server.session, lost)
    retry = value(server.session, opening("lost"))
    with pytest.raises(psycopg.Error) as after_the_retry:
        write_with_mark(server.session, lost)
    assert before_the_retry.value.sqlstate == after_the_retry.value.sqlstate == "IK008"
    assert value(server.session, CLOSE, json.dumps(lost)) == "watch"

    write_with_mark(server.session, retry)
    assert value(server.session, CLOSE, json.dumps(retry)) == "stored"
    assert value(server.session, "SELECT count(*) FROM orders") == 1


def test_mark_and_response_survive_a_crash(server: Server) -> None:
    claim = value(server.session, opening("kept"))
    write_with_mark(server.session, claim)
    server.crash()
    assert value(server.session, "SELECT count(*) FROM orders") == 1
    assert value(server.session, opening("kept").replace("claim", "status")) == 409

    server.stop_writers()
    assert value(server.session, CLOSE, json.dumps(claim)) == "stored"
    server.crash()
    assert value(server.session, opening("kept").replace("claim", "status")) == 201
