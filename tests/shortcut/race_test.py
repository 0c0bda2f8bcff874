"""Claims race plain SQL, deleted principals, maintenance and crashes, and no table suffers.

Several clients use each key at about the same time. RACE_SECONDS is the least length of a race.
"""

from __future__ import annotations

import importlib
import json
import os
import random
import signal
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
from harness import Cluster, wait_until
from sessions import EVERYTHING, Database, Server, Session, request_of, run

PRINCIPALS = [uuid.UUID(int=number) for number in range(2, 10)]
LEVELS = ["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
EXPECTED_ERRORS = {"40001", "40P01", "23503", "55P03", "IK001", "IK008"}
SEALED_KEY = "the key is stored under another secret"  # idempotency_begin, after a service has won
MAINTENANCE = [
    "REINDEX TABLE CONCURRENTLY idempotency_keys",
    "VACUUM ANALYZE idempotency_keys",
    "CREATE INDEX CONCURRENTLY added ON idempotency_keys (lower(state), resource_id)",
    "SELECT bt_index_check('added', true)",
    "DROP INDEX CONCURRENTLY added",
    "REINDEX TABLE CONCURRENTLY principals",
    "VACUUM FULL idempotency_keys",
    "REINDEX TABLE principals",
]
SETUP = """CREATE EXTENSION amcheck;
    ALTER TABLE effects ADD FOREIGN KEY (principal_id) REFERENCES principals ON DELETE CASCADE"""
EFFECT = "INSERT INTO effects VALUES (%s, %s)"
CONTENTS = "SELECT md5(string_agg(k::text, '' ORDER BY principal_id, key)) FROM idempotency_keys k"
FAULTS = {
    "two effects": "SELECT FROM effects GROUP BY principal_id, key HAVING count(*) > 1",
    "two rows": "SELECT FROM idempotency_keys GROUP BY principal_id::text, key HAVING count(*) > 1",
    "no principal": """SELECT FROM idempotency_keys
        WHERE principal_id NOT IN (SELECT id FROM principals)""",
    "no effect": """SELECT FROM idempotency_keys LEFT JOIN effects USING (principal_id, key)
        WHERE effects IS NULL AND state = 'completed'""",
    "no key or mark": """SELECT FROM effects LEFT JOIN idempotency_keys USING (principal_id, key)
        WHERE state IS NULL OR response_status = 100""",
    "heap": "SELECT FROM verify_heapam('idempotency_keys', check_toast => true)",
    "indexes": """SELECT FROM pg_index WHERE indrelid = 'idempotency_keys'::regclass
        AND CASE WHEN indisvalid THEN bt_index_check(indexrelid, true)::text <> '' END""",
}

Ids = tuple[uuid.UUID, uuid.UUID]


def body() -> str:
    return json.dumps({"text": os.urandom(random.choice([5, 500, 5000])).hex()})


def in_one_transaction(session: Session, ids: Ids) -> None:
    with session.connection.transaction(force_rollback=random.random() < 0.2):
        session.rows(f"SET TRANSACTION ISOLATION LEVEL {random.choice(LEVELS)}")
        begin = "SELECT outcome FROM idempotency_begin(%s, %s, 'a', sha256('a'))"
        if session.rows(begin, *ids) == [("started",)]:
            session.rows(EFFECT, *ids)
            session.rows("SELECT idempotency_complete(%s, %s, 201, %s)", *ids, body())


def by_hand(session: Session, ids: Ids) -> None:
    insert = """INSERT INTO idempotency_keys
          (principal_id, key, action, request_sha256, state, response_status, expires_at)
        VALUES (%s, %s, 'a', sha256('a'), 'completed', 204, 'infinity')
        ON CONFLICT DO NOTHING RETURNING true"""
    with session.connection.transaction():
        if session.rows(insert, *ids):
            session.rows(EFFECT, *ids)


def with_own_commits(session: Session, ids: Ids) -> None:
    attempt = uuid.uuid4()
    request = request_of(*ids, attempt=attempt)
    ((step, claim),) = session.rows("SELECT next, claim::text FROM idempotency_open(%s)", request)
    if step == "run":
        with session.connection.transaction():
            session.rows(EFFECT, *ids)
            session.rows("SELECT idempotency_mark(%s, %s, %s)", *ids, attempt)
        close = """SELECT idempotency_close(%s, '{"status": 201, "marked": true}', %s)"""
        session.rows(close, claim, body().encode())


def is_expected(error: psycopg.Error) -> bool:
    return error.sqlstate in EXPECTED_ERRORS or error.diag.message_primary == SEALED_KEY


class Race:
    def __init__(self, database: Database) -> None:
        self.database = database
        self.requests = 0
        self.is_over = threading.Event()
        self.may_crash = False

    def next_ids(self) -> Ids:
        self.requests += 1
        number = self.requests // 3
        return PRINCIPALS[number % len(PRINCIPALS)], uuid.UUID(int=number, version=4)

    def await_requests(self, count: int) -> None:
        goal = self.requests + count
        wait_until(lambda: self.is_over.is_set() or self.requests > goal, "clients have gone on")

    def request(self, session: Session) -> None:
        ways = [in_one_transaction, in_one_transaction, by_hand, with_own_commits]
        random.choice(ways)(session, self.next_ids())

    def replace_principal(self, session: Session) -> None:
        self.await_requests(50)
        principal = random.choice(PRINCIPALS[:2])
        with session.connection.transaction():
            session.rows("UPDATE principals SET id = id WHERE id = %s", principal)
            session.rows("DELETE FROM principals WHERE id = %s", principal)
        self.await_requests(10)
        session.rows("INSERT INTO principals VALUES (%s) ON CONFLICT DO NOTHING", principal)

    def repeat(self, work: Callable[[Session], None], audited: bool = False) -> None:
        session = None
        while not self.is_over.is_set():
            try:
                if session is None:
                    session = self.database.connect(audited=audited)
                    session.rows("SET lock_timeout = 300")  # before any deadlock is detected
                work(session)
            except psycopg.Error as error:
                if self.may_crash and (session is None or session.connection.closed):
                    session = None
                    self.is_over.wait(0.05)
                elif not is_expected(error):
                    raise

    def maintain(self) -> None:
        session = self.database.connect("postgres")
        session.rows("SET deadlock_timeout = '5min'")
        for statement in MAINTENANCE:
            self.await_requests(100)
            session.rows(statement)

    def crash(self) -> None:
        self.await_requests(100)
        victim, witness = self.database.connect(), self.database.connect()
        self.may_crash = True
        os.kill(victim.connection.info.backend_pid, signal.SIGKILL)
        wait_until(lambda: witness.outcome("SELECT") != [()], "the server has crashed")
        wait_until(lambda: is_ready(self.database.conninfo), "the server has recovered")
        self.await_requests(100)

    def run(
        self, more_work: list[Callable[[Session], None]], until: Callable[[], bool] = lambda: True
    ) -> None:
        end = time.monotonic() + float(os.environ.get("RACE_SECONDS", 0))
        with ThreadPoolExecutor(max_workers=10) as threads:
            works = [self.request] * 5 + [self.replace_principal, *more_work]
            clients = [threads.submit(self.repeat, work) for work in works]
            clients.append(threads.submit(self.repeat, self.request, audited=True))
            for client in clients:
                client.add_done_callback(lambda _: self.is_over.set())
            try:
                while not self.is_over.is_set():
                    self.maintain()
                    self.crash()
                    if time.monotonic() > end:
                        wait_until(lambda: self.is_over.is_set() or until(), "each side has won")
                        break
            finally:
                self.is_over.set()
                for client in clients:
                    client.result()


def is_ready(conninfo: str) -> bool:
    return psycopg.pq.PGconn.ping(conninfo.encode()) == psycopg.pq.Ping.OK


def assert_sound(session: Session) -> None:
    assert [name for name, query in FAULTS.items() if session.rows(query)] == []


@pytest.fixture
def race(server: Server, database: Database) -> Race:
    server.administer(
        "ALTER SYSTEM SET wal_keep_size = '1GB'",
        "ALTER SYSTEM SET wal_retrieve_retry_interval = 100",
        "SELECT pg_reload_conf()",
    )
    session = database.connect("postgres")
    session.rows(SETUP)
    session.rows("INSERT INTO principals SELECT unnest(%s::uuid[])", PRINCIPALS)
    return Race(database)


@pytest.fixture
def standby(server: Server, race: Race) -> Iterator[str]:
    cluster = Cluster()
    conninfo = cluster.run("standby", server.folder)
    yield f"{conninfo} dbname={race.database.name}"
    cluster.run("stop")


@pytest.fixture
def replica(server: Server, race: Race) -> Iterator[str]:
    source = race.database.connect("postgres")
    source.rows("CREATE PUBLICATION keys FOR TABLE idempotency_keys")
    source.rows("SELECT pg_create_logical_replication_slot('keys', 'pgoutput')")
    with server.new_database() as database:
        subscription = f"""CREATE SUBSCRIPTION keys CONNECTION '{race.database.conninfo}'
            PUBLICATION keys WITH (create_slot = false, copy_data = false)"""
        database.connect("postgres").rows(subscription)
        yield database.conninfo
        database.connect("postgres").rows("DROP SUBSCRIPTION keys")


def test_tables_and_their_copies_stay_sound(race: Race, standby: str, replica: str) -> None:
    race.run([])
    assert {what for one in race.database.sessions for what in one.shortcuts} == EVERYTHING
    primary = race.database.connect("postgres")
    assert_sound(primary)
    primary.rows("SELECT bt_index_parent_check('idempotency_keys_pkey', true, true)")
    contents = primary.rows(CONTENTS)
    for conninfo in (replica, standby):
        copy = Session(conninfo)
        race.database.sessions.append(copy)
        wait_until(lambda: copy.rows(CONTENTS) == contents, "the copy has the same rows")
    assert_sound(copy)


def test_services_of_2_0_race_too(
    race: Race, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("tests/support/release.sh", "unpack", "2.0", str(tmp_path), "client/python")
    monkeypatch.syspath_prepend(tmp_path / "client/python")
    service = importlib.import_module("flask_service")
    assert Path(sys.modules["pg_idempotency"].__path__[0]).is_relative_to(tmp_path)
    post = service.start(race.database.conninfo)
    statuses: set[int] = set()

    def lose_or_win(_: Session) -> None:
        statuses.add(post(*race.next_ids()))

    def win_and_let_sql_follow(session: Session) -> None:
        ids = PRINCIPALS[-1], uuid.uuid4()
        statuses.add(post(*ids))
        in_one_transaction(session, ids)

    race.run([lose_or_win, lose_or_win, win_and_let_sql_follow], until=lambda: 422 in statuses)

    assert {201, 422} <= statuses  # it has won some keys, and lost others
    assert_sound(race.database.connect("postgres"))
