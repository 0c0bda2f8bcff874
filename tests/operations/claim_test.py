"""With the extension, the claim of own commits does not wait for the disk. All other commits do.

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
from harness import running_cluster, wait_until

OPEN = "SELECT claim FROM idempotency_open('{request}')"
WRITE = "INSERT INTO orders DEFAULT VALUES"
MARK = "SELECT idempotency_mark(%(principal_id)s, %(key)s, %(attempt)s)"
CLOSE = """SELECT next FROM idempotency_close(%s, '{"status": 201}', '{}')"""
SETUP = f"""
    INSERT INTO principals VALUES (idempotency_key('user', 'someone'));
    CREATE TABLE orders ();
    CREATE SEQUENCE numbers;
    CREATE FUNCTION write() RETURNS void LANGUAGE sql AS '{WRITE}';
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql SET search_path = public
      AS 'BEGIN {WRITE}; RETURN NULL; END';
    CREATE FUNCTION check_now() RETURNS void LANGUAGE sql AS 'SET CONSTRAINTS ALL IMMEDIATE'"""


class Server:
    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo
        self.session = self._connect()
        self.has_extension: bool = value(
            self.session, "SELECT EXISTS (SELECT FROM pg_extension WHERE extname ~ 'idempotency')"
        )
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
        # The first claim and the first check read the catalogs, and pruning their pages adds WAL.
        self.session.execute(opening())
        self.is_on_disk()
        self.session.execute("TRUNCATE orders; CHECKPOINT")
        query = """SELECT pid FROM pg_stat_activity
                   WHERE backend_type IN ('walwriter', 'background writer')
                   AND wait_event_type = 'Activity'"""

        def both_are_idle() -> bool:
            self._stopped = [pid for (pid,) in self.session.execute(query)]
            return len(self._stopped) >= 2

        wait_until(both_are_idle, "the WAL writer and the background writer are idle")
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

    @contextlib.contextmanager
    def expecting_wait(self, waits: bool) -> Iterator[None]:
        """Unlike is_on_disk, this ignores the WAL that a later read adds when it prunes a page."""
        before = value(self.session, "SELECT pg_current_wal_insert_lsn()::text")
        yield
        assert (
            value(self.session, "SELECT pg_current_wal_flush_lsn() > %s::pg_lsn", before) == waits
        )

    def is_on_disk(self) -> bool:
        # The insert position also counts the header of a page that has no record yet.
        gap = value(self.session, "SELECT pg_current_wal_insert_lsn() - pg_current_wal_flush_lsn()")
        return bool(gap in (0, 24, 40))


@pytest.fixture(scope="module", params=["up", "portable"])
def installed(request: pytest.FixtureRequest) -> Iterator[Server]:
    with running_cluster("autovacuum=off", "checkpoint_timeout=1d") as cluster:
        run("migrations/migrate", request.param, cluster.conninfo)
        started = Server(cluster.conninfo)
        started.session.execute(SETUP)
        yield started


@pytest.fixture
def server(installed: Server) -> Iterator[Server]:
    installed.stop_writers()
    yield installed
    installed.signal_writers(signal.SIGCONT)
    installed.session.rollback()


def opening(key: str = "", **members: object) -> str:
    """Returns the statement of a new attempt."""
    request = {"user": "someone", "action": "a", "fingerprint": "ab" * 32, "key_format": "text"}
    request |= {"key": key or uuid.uuid4().hex, "attempt": str(uuid.uuid4())}
    return OPEN.format(request=json.dumps(request | members))


@contextlib.contextmanager
def without_waiting(session: Session) -> Iterator[None]:
    session.execute("SET synchronous_commit = off")
    yield
    session.execute("RESET synchronous_commit")


def write_with_mark(session: Session, claim: dict[str, Any], can_be_lost: bool = False) -> None:
    with session.transaction():
        session.execute(WRITE)
        session.execute(MARK, claim)
        if can_be_lost:  # as a failover to an asynchronous standby would lose it
            session.execute("SET LOCAL synchronous_commit = off")


@pytest.mark.parametrize(
    "messages", [["{open}"], ["BEGIN", "{open}", "COMMIT"], ["BEGIN; {open}; COMMIT"]], ids=str
)
@pytest.mark.parametrize("prepare", [False, True], ids=["simple", "extended"])
def test_claim_alone_waits_only_without_the_extension(
    server: Server, messages: list[str], prepare: bool
) -> None:
    with server.expecting_wait(not server.has_extension):
        for message in messages:
            statement = message.format(open=opening())
            server.session.execute(statement, prepare=prepare and ";" not in message)
    with server.expecting_wait(True):
        server.session.execute(WRITE)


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


@pytest.mark.parametrize("level", ["ROW", "STATEMENT"])
def test_claim_waits_beside_a_trigger_of_the_user(server: Server, level: str) -> None:
    server.session.execute(
        f"CREATE TRIGGER audit AFTER INSERT ON idempotency_keys FOR EACH {level} EXECUTE"
        " FUNCTION audit()"
    )
    try:
        with server.expecting_wait(True):
            server.session.execute(opening())
    finally:
        server.session.execute("DROP TRIGGER audit ON idempotency_keys")


@pytest.mark.parametrize("installed", ["up"], indirect=True)
def test_claim_waits_beside_a_trigger_on_its_partition(server: Server) -> None:
    """The keys are fixed, because a random one can fall into another partition."""
    server.session.execute("CREATE DATABASE partitioned")
    conninfo = f"{server.conninfo} dbname=partitioned"
    run("migrations/migrate", "up", conninfo)
    run("migrations/migrate", "up", conninfo, "migrations/partitioned")
    with psycopg.connect(conninfo, autocommit=True) as session:
        session.execute(SETUP)
        session.execute(opening("first"))
        with server.expecting_wait(False):
            session.execute(opening("second"))
        partition = value(session, "SELECT tableoid::regclass::text FROM idempotency_keys")
        session.execute(
            f"CREATE TRIGGER audit AFTER INSERT ON {partition}"
            " FOR EACH ROW EXECUTE FUNCTION audit()"
        )
        with server.expecting_wait(True):
            session.execute(opening("third"))


def test_attempt_whose_claim_a_crash_has_lost_cannot_write(server: Server) -> None:
    with without_waiting(server.session):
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


@pytest.mark.parametrize("way", ["with_the_claim", "before_an_effect", "with_a_write"])
def test_mark_survives_a_crash_without_synchronous_commit(server: Server, way: str) -> None:
    """A card can be charged after each of them, because mark_effect() sends no second mark."""
    key = uuid.uuid4().hex
    with without_waiting(server.session):
        claim = value(server.session, opening(key, mark_first=way == "with_the_claim"))
        if way == "before_an_effect":
            server.session.execute(MARK.removesuffix(")") + ", true)", claim)
        elif way == "with_a_write":
            write_with_mark(server.session, claim)
        with server.expecting_wait(False):
            server.session.execute(WRITE)
    server.crash()
    status = "SELECT response_status FROM idempotency_keys WHERE key = %s"
    assert server.session.execute(status, [claim["key"]]).fetchall() == [(101,)]


@pytest.mark.parametrize("loses_claim", [False, True], ids=["mark", "claim_and_mark"])
@pytest.mark.parametrize(
    ("single_commit", "code", "retry"),
    [(True, "request_in_progress", "run"), (False, "outcome_unknown", "send")],
)
def test_success_is_refused_after_a_crash_has_lost_its_write(
    server: Server, loses_claim: bool, single_commit: bool, code: str, retry: str
) -> None:
    key = uuid.uuid4().hex
    with without_waiting(server.session):
        claim = value(server.session, opening(key))
        if not loses_claim:
            server.session.execute("CHECKPOINT")
        write_with_mark(server.session, claim, can_be_lost=True)
    server.crash()
    assert value(server.session, "SELECT count(*) FROM orders") == 0

    response = {"status": 201, "marked": True, "single_commit": single_commit}
    close = "SELECT convert_from(body, 'UTF8')::json ->> 'code' FROM idempotency_close(%s, %s)"
    assert value(server.session, close, json.dumps(claim), json.dumps(response)) == code
    assert value(server.session, opening(key).replace("claim", "next")) == retry
