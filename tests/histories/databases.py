"""The databases of a history, and the accidents that they have."""

import abc
import contextlib
import functools
import itertools
import os
import pathlib
import signal
import subprocess
import time
from typing import Any, Callable, Iterator

import proxy
import psycopg
from harness import Wait, wait_until

Outage = tuple[str, Callable[[], None]]  # its name in the summary, and what causes it
OTHER_SESSIONS = """pg_stat_activity
                    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"""


def cluster(*arguments: str) -> None:
    subprocess.run(["tests/support/cluster.sh", *arguments], stdout=subprocess.DEVNULL, check=True)


def restart_immediately(folder: pathlib.Path) -> None:
    """An immediate stop is a crash: the server finishes nothing, and has to recover."""
    pg_ctl = f"{(folder / 'bindir').read_text().strip()}/pg_ctl"
    files = [f"--pgdata={folder}/data", f"--log={folder}/log"]
    cluster("as", str(folder), pg_ctl, *files, "--mode=immediate", "--wait", "restart")


class Database(abc.ABC):
    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo

    @abc.abstractmethod
    def outages(self) -> list[Outage]:
        """Returns those of one round."""

    def execute(self, *statements: str, conninfo: str = "") -> Any:
        """Waits for the server, runs the statements, and returns the value of the last one."""
        wait = Wait("the server accepts connections")
        while True:
            try:
                with psycopg.connect(conninfo or self.conninfo, autocommit=True) as connection:
                    for statement in statements:
                        result = connection.execute(statement)
                    return (result.fetchone() or [None])[0] if result.description else None
            except psycopg.OperationalError:
                wait.pause(0.05)

    def end_session(self) -> None:
        self.execute(f"""SELECT pg_terminate_backend(pid) FROM {OTHER_SESSIONS} AND state <> 'idle'
                ORDER BY random() LIMIT 1""")

    def vacuum(self) -> None:
        self.execute("VACUUM idempotency_keys", "VACUUM orders")

    def may_still_commit(self) -> bool:
        """A session can outlive its client. The nodes of Citus keep sessions with each other."""
        query = f"SELECT count(*) FROM {OTHER_SESSIONS} AND application_name NOT LIKE 'citus%'"
        return bool(self.execute(query))

    def wait_for_last_commit(self) -> None:
        wait_until(lambda: not self.may_still_commit(), "no session can still commit")

    def effects(self) -> dict[str, list[str]]:
        self.wait_for_last_commit()
        query = "SELECT sku, array_agg(id::text) FROM orders GROUP BY sku"
        with psycopg.connect(self.conninfo) as connection:
            return {sku: ids for sku, ids in connection.execute(query)}


class Replicated(Database):
    """A primary and its synchronous standby. The link db in the folder leads to the primary."""

    def __init__(self, folder: pathlib.Path) -> None:
        super().__init__(f"host={folder}/db port=5432 user=postgres dbname=postgres")
        self.folder = folder
        self.names = (f"s{number}" for number in itertools.count(1))
        self.add_standby()

    def outages(self) -> list[Outage]:
        return [
            ("crashes of PostgreSQL", self.crash),
            ("crashes of PostgreSQL", self.stop_and_start),
            ("promoted standbys", self.promote),
        ]

    def add_standby(self) -> None:
        self.standby = self.folder / next(self.names)
        # By default, each crash of the primary would stall all commits for up to five seconds.
        reconnect_soon = "wal_retrieve_retry_interval=100ms"
        cluster("standby", str(self.standby), str(self.folder / "db"), "-c", reconnect_soon)
        # From here on, a client hears of a commit only after the standby has it.
        self.execute("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        synchronous = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'"
        wait_until(lambda: self.execute(synchronous) == 1, "the standby is synchronous")

    def crash(self) -> None:
        """The server ends all sessions and recovers if one of them is killed."""
        query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'"
        os.kill(self.execute(query), signal.SIGKILL)

    def stop_and_start(self) -> None:
        """Unlike after crash(), nothing listens for a while."""
        restart_immediately((self.folder / "db").resolve())

    def promote(self) -> None:
        """An ended session may have committed without the standby, so that one has to catch up."""
        self._let_standby_catch_up()
        self._replace_primary()

    @contextlib.contextmanager
    def silent_primary(self, proxy_port: int) -> Iterator[None]:
        """Fails over. Until the block ends, connections to the old primary drop each packet."""
        self._let_standby_catch_up()
        proxy.call(proxy_port, "go_silent")
        self._replace_primary()
        yield
        proxy.call(proxy_port, "end_failover")

    @contextlib.contextmanager
    def read_only_primary(self) -> Iterator[None]:
        """Switches over. Until the block ends, the old primary keeps its sessions, read-only."""
        old = (self.folder / "db").resolve()
        setting = "default_transaction_read_only"
        self.execute(f"ALTER SYSTEM SET {setting} = on", "SELECT pg_reload_conf()")
        wait_until(lambda: self.execute(f"SHOW {setting}") == "on", "the primary is read-only")
        since = self.execute("SELECT now()")
        older = f"SELECT count(*) FROM {OTHER_SESSIONS} AND xact_start < '{since}'"
        wait_until(lambda: not self.execute(older), "the older transactions have ended")
        self._let_standby_catch_up()
        self._promote_standby()
        self._lead_clients_to_standby()
        self.add_standby()
        yield
        cluster("stop", str(old))

    def promote_stalled_standby(self, seconds: float) -> None:
        """Commits wait for the standby in vain, and are then lost. No client may hear of them."""
        self._let_standby_catch_up()
        self._disconnect_standby()
        waiting = f"SELECT count(*) FROM {OTHER_SESSIONS} AND wait_event = 'SyncRep'"
        wait_until(lambda: self.execute(waiting), "a commit waits for the standby")
        time.sleep(seconds)
        self._replace_primary()

    def cut_off_standby(self) -> None:
        """From here on, commits do not wait for the standby, and never reach it."""
        self._let_standby_catch_up()
        self.execute("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
        self._disconnect_standby()

    def promote_lagging_standby(self) -> None:
        """The old primary stops last, so a handler that fails there finds the new one at once."""
        old = (self.folder / "db").resolve()
        self._promote_standby()
        self._lead_clients_to_standby()
        cluster("stop", str(old))

    def _disconnect_standby(self) -> None:
        self._on_standby("ALTER SYSTEM RESET primary_conninfo", "SELECT pg_reload_conf()")
        connected = "SELECT count(*) FROM pg_stat_replication"
        wait_until(lambda: not self.execute(connected), "the standby is disconnected")

    def _replace_primary(self) -> None:
        cluster("stop", str((self.folder / "db").resolve()))
        self._lead_clients_to_standby()
        self._promote_standby()
        self.add_standby()

    def _let_standby_catch_up(self) -> None:
        self.execute("SELECT pg_switch_wal()")
        caught_up = "SELECT bool_and(replay_lsn >= pg_current_wal_lsn()) FROM pg_stat_replication"
        wait_until(lambda: self.execute(caught_up), "the standby has caught up")

    def _lead_clients_to_standby(self) -> None:
        link = self.folder / "new"
        link.symlink_to(self.standby)
        link.replace(self.folder / "db")

    def _promote_standby(self) -> None:
        self._on_standby(
            "SELECT pg_promote()",
            "ALTER SYSTEM RESET synchronous_standby_names",
            "SELECT pg_reload_conf()",
        )

    def _on_standby(self, *statements: str) -> None:
        self.execute(*statements, conninfo=f"{self.conninfo} host={self.standby}")


class Citus(Database):
    """The variables of libpq name the coordinator. The folder has a cluster for each worker."""

    def __init__(self, folder: pathlib.Path) -> None:
        super().__init__("")
        self.workers = sorted(folder.glob("worker*"))

    def outages(self) -> list[Outage]:
        kills = [functools.partial(restart_immediately, worker) for worker in self.workers]
        return [("killed workers", kill) for kill in 3 * kills]

    def may_still_commit(self) -> bool:
        """Citus finishes the prepared transactions of a killed worker in the background."""
        query = """SELECT bool_or(result <> 'f') FROM run_command_on_workers($$
                     SELECT EXISTS (SELECT FROM pg_prepared_xacts)
                       OR EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL)$$)"""
        return super().may_still_commit() or bool(self.execute(query))
