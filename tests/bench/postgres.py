"""A throw-away server, and its databases for the services."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import psycopg

import workload

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from harness import Wait  # noqa: E402

ROOT = Path(__file__).resolve().parents[2]
MIGRATE_VERBS = {"extension": "up", "SQL-only": "portable"}
HELD_SESSION = "SELECT min(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
TRANSACTION_OF = "SELECT backend_xid::text FROM pg_stat_activity WHERE pid = %s"


def output_of(*command: str | Path) -> str:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout.strip()


class Database:
    """A session of the superuser in one database."""

    def __init__(self, host: Path, name: str) -> None:
        self.host = host
        self.name = name
        self.conninfo = f"host={host} port=5432 user=postgres dbname={name}"
        self._connection = psycopg.connect(self.conninfo, autocommit=True, prepare_threshold=None)

    def execute(self, sql: str) -> None:
        self._connection.execute(sql.encode())

    def row(self, sql: str, *values: object) -> tuple[Any, ...]:
        (row,) = self._connection.execute(sql.encode(), values or None).fetchall()
        return row

    def close(self) -> None:
        self._connection.close()

    def add_untouched_tables(self, count: int, mode: str) -> None:
        """Each has a foreign key in this mode, such as INITIALLY DEFERRED. No handler uses them."""
        self.execute("CREATE SCHEMA IF NOT EXISTS untouched")
        self.execute("CREATE TABLE IF NOT EXISTS untouched.parents (id integer PRIMARY KEY)")
        (first,) = self.row("SELECT count(*) FROM pg_tables WHERE schemaname = 'untouched'")
        table = "CREATE TABLE untouched.t{} (parent integer REFERENCES untouched.parents {});"
        self.execute("".join(table.format(first + number, mode) for number in range(count)))
        # Autovacuum would do this, but at a time of its own.
        self.execute("VACUUM ANALYZE pg_class, pg_constraint, pg_trigger")


class Server:
    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self.folder = folder
        self.pid = int((folder / "data/postmaster.pid").read_text().split()[0])
        self._stack = stack
        self._postgres = self._connect("postgres")
        self._postgres.execute("CREATE ROLE service LOGIN")

    def _connect(self, name: str) -> Database:
        return self._stack.enter_context(contextlib.closing(Database(self.folder, name)))

    def new_database(self, name: str, installation: str) -> Database:
        """It has our functions and the tables of the workload, for the role "service"."""
        self._postgres.execute(f"CREATE DATABASE {name}")
        database = self._connect(name)
        output_of("migrations/migrate", MIGRATE_VERBS[installation], database.conninfo)
        database.row(
            "WITH added AS (INSERT INTO principals SELECT unnest(%s::uuid[])) SELECT",
            workload.USERS,
        )
        database.execute(f"""
            SELECT idempotency_grant('service');
            GRANT CREATE ON SCHEMA public TO service;
            SET LOCAL ROLE service;
            {workload.TABLES}
            ANALYZE products, discounts, taxes, suppliers, stock""")
        return database

    def configure(self, setting: str, value: str) -> None:
        """Sessions that are open get the value too, before their next statement."""
        self._postgres.execute(f"ALTER SYSTEM SET {setting} = '{value}'")
        self._postgres.execute("SELECT pg_reload_conf()")
        while self._postgres.row(f"SHOW {setting}") != (value,):
            pass

    @contextlib.contextmanager
    def holding_commits(self) -> Iterator[None]:
        """A commit that waits for the disk then also waits for a standby, which never comes."""
        self.configure("synchronous_standby_names", "absent")
        try:
            # The checkpointer has to read the setting too. The server tells it before it accepts
            # the next connection.
            self._connect("postgres").execute("CHECKPOINT")
            yield
        finally:
            self.configure("synchronous_standby_names", "")

    def release_commit(self) -> bool:
        """Lets one held commit finish. Returns whether there was one."""
        (pid,) = self._postgres.row(HELD_SESSION)
        if pid is None:
            return False
        (transaction,) = self._postgres.row(TRANSACTION_OF, pid)
        self._postgres.row("SELECT pg_cancel_backend(%s)", pid)
        wait = Wait("the transaction ends")
        while self._postgres.row(TRANSACTION_OF, pid) == (transaction,):
            wait.pause(0.001)
        return True


@contextlib.contextmanager
def running_server(folder: Path, settings: Sequence[str]) -> Iterator[Server]:
    options = [part for setting in settings for part in ("-c", setting)]
    output_of("tests/support/cluster.sh", "start", folder, *options)
    with contextlib.ExitStack() as stack:
        stack.callback(output_of, "tests/support/cluster.sh", "stop", folder)
        yield Server(folder, stack)
