"""Updates, restores and cleanups beside other sessions, on a server that this file starts."""

from __future__ import annotations

import subprocess
import uuid
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psycopg
import pytest
from harness import running_cluster, wait_until

ROOT = Path(__file__).parents[2]
Session = psycopg.Connection[Any]

OPEN = """
    SELECT next FROM idempotency_open(jsonb_build_object(
      'user', 'someone', 'key', %s::text, 'action', 'a', 'fingerprint', repeat('ab', 32)))"""
UUID_V7 = "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"
PRELOADED = "-c session_preload_libraries=pg_idempotency"


def run(*command: str | Path, stdin: bytes = b"") -> bytes:
    return subprocess.run(command, cwd=ROOT, input=stdin, stdout=subprocess.PIPE, check=True).stdout


def value(session: Session, statement: str, *parameters: object) -> Any:
    return session.execute(statement, parameters or None).fetchall()[0][0]


class Database:
    """It belongs to a role of the same name, which is no superuser."""

    def __init__(self, server: str, sessions: list[Session]) -> None:
        self.server = server
        self.sessions = sessions
        self.name = f"shop_{uuid.uuid4().hex}"
        with psycopg.connect(server, autocommit=True) as session:
            session.execute(f"CREATE ROLE {self.name} LOGIN")
            session.execute(f"CREATE DATABASE {self.name} OWNER {self.name}")

    def conninfo(self, user: str | None = None) -> str:
        return f"{self.server} dbname={self.name} user={user or self.name}"

    def connect(self, user: str = "postgres", options: str = "") -> Session:
        self.sessions.append(psycopg.connect(self.conninfo(user), autocommit=True, options=options))
        return self.sessions[-1]

    def install_sql_only(self) -> None:
        run("migrations/migrate", "portable", self.conninfo())
        self.connect().execute("SELECT idempotency_grant('service')")
        self.connect().execute("INSERT INTO principals VALUES (idempotency_key('user', 'someone'))")


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with running_cluster() as cluster:
        with psycopg.connect(cluster.conninfo) as session:
            session.execute("CREATE ROLE service LOGIN")
        yield cluster.conninfo


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor() as executor:
        yield executor


@pytest.fixture
def database(server: str, threads: ThreadPoolExecutor) -> Iterator[Database]:
    """Its sessions end before the threads do, which may still wait for their locks."""
    sessions: list[Session] = []
    yield Database(server, sessions)
    with psycopg.connect(server) as session:
        for other in sessions:
            session.execute("SELECT pg_terminate_backend(%s)", [other.info.backend_pid])


def outdate(database: Database) -> None:
    """Makes the next installation replace the functions."""
    database.connect().execute("COMMENT ON FUNCTION idempotency_version IS 'of another build'")


def start_update(
    database: Database, threads: ThreadPoolExecutor, before: str = "SELECT"
) -> tuple[Future[Any], int]:
    """Runs the SQL of the packages. Returns the future, and the process that serves it."""
    template = run("migrations/migrate", "template", "--schema", "public").decode()
    session = database.connect(database.name)
    return threads.submit(session.execute, f"{before}; {template}"), session.info.backend_pid


def hold_lock_of_dump(database: Database) -> Session:
    dump = database.connect()
    dump.execute("BEGIN; LOCK TABLE idempotency_keys IN ACCESS SHARE MODE")
    return dump


def wait_for_pause(database: Database, pid: int) -> None:
    """Returns when the update has tried to lock the table, and waits for the holders."""
    observer = database.connect()
    event = "SELECT wait_event FROM pg_stat_activity WHERE pid = %s"
    wait_until(lambda: value(observer, event, pid) == "PgSleep", "the update leaves the lock queue")


def test_requests_go_on_while_an_update_waits_for_a_dump(
    database: Database, threads: ThreadPoolExecutor
) -> None:
    database.install_sql_only()
    outdate(database)
    dump = hold_lock_of_dump(database)
    update, pid = start_update(database, threads)
    wait_for_pause(database, pid)

    # The update is in no queue, so even a request that would not wait at all gets its lock.
    request = database.connect("service")
    request.execute("BEGIN; LOCK TABLE idempotency_keys IN ROW EXCLUSIVE MODE NOWAIT")
    assert value(request, OPEN, UUID_V7) == "run"
    request.execute("ROLLBACK")

    assert not update.done()
    dump.execute("COMMIT")
    update.result()
    assert "Installed build" in value(
        dump, "SELECT obj_description('idempotency_version'::regproc)"
    )


def test_an_update_keeps_the_lock_timeout_of_its_caller(
    database: Database, threads: ThreadPoolExecutor
) -> None:
    database.install_sql_only()
    outdate(database)
    hold_lock_of_dump(database)
    update, _ = start_update(database, threads, "SET lock_timeout = '1s'")
    with pytest.raises(psycopg.errors.LockNotAvailable):
        update.result()


def test_the_server_finds_a_deadlock_of_an_update_and_a_dump(
    database: Database, threads: ThreadPoolExecutor
) -> None:
    database.install_sql_only()
    outdate(database)
    dump = hold_lock_of_dump(database)
    update, pid = start_update(database, threads, "SELECT pg_advisory_xact_lock(1)")
    wait_for_pause(database, pid)
    dump.execute("SET deadlock_timeout = '1h'")  # so that the update has to find it
    dump.execute("SELECT pg_advisory_xact_lock(1)")
    with pytest.raises(psycopg.errors.DeadlockDetected):
        update.result()


def test_the_installer_restores_each_grant_that_a_service_needs(database: Database) -> None:
    database.install_sql_only()
    moved = Database(database.server, database.sessions)
    dump = run("pg_dump", "--format=custom", database.conninfo())
    run("pg_restore", "--no-owner", "--no-acl", "--dbname", moved.conninfo(), stdin=dump)
    run("migrations/migrate", "setup", moved.conninfo(), "--service=service", "--no-job")

    service = moved.connect("service")
    service.execute("BEGIN")
    assert value(service, OPEN, UUID_V7) == "run"
    moved.connect(moved.name).execute("CALL idempotency_cleanup()")


def test_sql_only_settings_hold_beside_a_preloaded_library(database: Database) -> None:
    database.install_sql_only()
    settings = {"key_ttl": "30 days", "key_format": "text", "idle_timeout": "2h"}
    for setting in settings.items():
        database.connect().execute("SELECT idempotency_configure(%s, %s)", setting)

    session = database.connect(options=PRELOADED)
    for _ in "before", "after DISCARD ALL":
        session.execute("BEGIN")
        assert value(session, OPEN, "order-1") == "run"
        assert value(session, "SELECT expires_at - created_at FROM idempotency_keys").days == 30
        assert value(session, "SHOW idle_in_transaction_session_timeout") == "2h"
        session.execute("ROLLBACK")
        session.execute("DISCARD ALL")

    session.execute("SET idempotency.key_ttl = '1d'")
    assert value(session, "SELECT idempotency_setting('key_ttl')") == "1d"


def test_sql_only_settings_can_be_changed_beside_a_preloaded_library(database: Database) -> None:
    database.install_sql_only()
    session = database.connect(options=PRELOADED)
    for given, expected in ("40 days", "40 days"), (None, "1d"):
        session.execute("SELECT idempotency_configure('key_ttl', %s)", [given])
        for reader in session, database.connect(), database.connect(options=PRELOADED):
            assert value(reader, "SELECT idempotency_setting('key_ttl')") == expected


def test_the_cleanup_waits_longer_only_for_the_partition_that_is_needed_next(
    database: Database,
) -> None:
    run("migrations/migrate", "up", database.conninfo("postgres"))
    run("migrations/migrate", "up", database.conninfo("postgres"), "migrations/partitioned")
    session = database.connect()
    session.execute("""
        DROP TABLE idempotency_keys_first;
        CREATE TABLE waits (n integer GENERATED ALWAYS AS IDENTITY, timeout text);
        GRANT INSERT ON waits TO idempotency_owner;
        CREATE FUNCTION note_wait() RETURNS event_trigger LANGUAGE plpgsql AS $$
        BEGIN
          INSERT INTO public.waits (timeout) VALUES (current_setting('lock_timeout'));
        END
        $$;
        CREATE EVENT TRIGGER attach ON ddl_command_start WHEN TAG IN ('ALTER TABLE')
        EXECUTE FUNCTION note_wait();
        SET idempotency.partition_interval = '1d';
        SET idempotency.wait_timeout = '1500ms'""")
    session.execute("CALL idempotency_cleanup()")
    waits = value(session, "SELECT array_agg(timeout ORDER BY n) FROM waits")
    assert waits == ["750ms", "750ms", "50ms", "50ms"]


def test_a_parallel_query_that_loads_the_library_keeps_the_settings(database: Database) -> None:
    run("migrations/migrate", "up", database.conninfo("postgres"))
    database.connect().execute("""SELECT idempotency_configure('key_ttl', '30 days');
        CREATE TABLE orders WITH (parallel_workers = 2) AS SELECT generate_series(1, 1000) AS id;
        CREATE FUNCTION key_of(id integer) RETURNS uuid LANGUAGE plpgsql STABLE PARALLEL SAFE
        AS 'BEGIN RETURN idempotency_key(id::text); END'""")
    session = database.connect(options="-c parallel_setup_cost=0")
    query = "SELECT key_of(max(id)) FROM orders"
    assert "Gather" in str(session.execute(f"EXPLAIN {query}").fetchall())
    session.execute(query)
    assert value(session, "SELECT idempotency_setting('key_ttl')::interval = '30 days'")
