"""The connections of the reference library, and its calls of the protocol."""
import contextlib
import json
import logging
import queue
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import psycopg
from failover import Guard
from psycopg.sql import quote

Connection = psycopg.Connection[tuple[Any, ...]]
Headers = dict[str, str | list[str]]
Members = dict[str, Any]
Slots = queue.LifoQueue[Connection | None]  # None stands for one that is not connected yet

# The member of a request with the older fingerprints that are sent only after a refusal.
HELD_BACK = "held_back"
FIND_SCHEMA = """
SELECT pronamespace::regnamespace AS schema, is_usable, quote_ident(current_user) AS role
FROM pg_catalog.pg_proc, pg_catalog.has_schema_privilege(pronamespace, 'USAGE') AS is_usable
WHERE proname = 'idempotency_open'
ORDER BY is_usable DESC, pg_catalog.pg_function_is_visible(oid) DESC,
  pronamespace::regnamespace::text = 'idempotency' DESC
LIMIT 1"""


@dataclass(frozen=True)
class Reply:
    """The row that open and close return."""

    next: str
    status: int | None
    headers: Headers | None
    body: bytes | None
    claim: Members | None

    @property
    def is_reuse(self) -> bool:
        """The status of this problem is a setting, so only its code tells."""
        if self.next != "send" or "Idempotent-Replay" in (self.headers or {}):
            return False
        return bool(json.loads(self.body or b"{}").get("code") == "idempotency_key_reuse")


def new_slots(count: int) -> Slots:
    slots: Slots = queue.LifoQueue()
    for _ in range(count):
        slots.put(None)
    return slots


@contextlib.contextmanager
def rolling_back(connection: Connection) -> Iterator[Connection]:
    try:
        yield connection
    finally:
        with contextlib.suppress(psycopg.OperationalError):  # it is lost, and so closed
            connection.rollback()


class Store:
    def __init__(self, conninfo: str, pool_size: int, timeout: float | None) -> None:
        self.guard = Guard(timeout)
        self.password: str | None = None
        self._conninfo = conninfo
        self._pool = new_slots(pool_size)
        # Handlers can hold the whole pool while each of them waits for a mark.
        self._spare = new_slots(1)
        self._thread = threading.local()
        with self.connection() as connection:
            found = connection.execute(FIND_SCHEMA).fetchone()
            if found is None:
                raise RuntimeError("install or update pg_idempotency: see docs/upgrading.md")
            schema, is_usable, self.role = found
            if not is_usable:
                raise RuntimeError(f"run: GRANT idempotency_app TO {self.role};")
            self._prefix = f"{schema}."
            setting = f"{self._prefix}idempotency_setting('wait_timeout')::interval"
            lock_timeout = "nullif(current_setting('lock_timeout')::interval, '0')"
            query = f"SELECT coalesce({lock_timeout}, {setting})"
            [(wait_timeout,)] = connection.execute(query).fetchall()
            self.wait_timeout: float = wait_timeout.total_seconds()
            # The statement for true is right after any transaction. The other one is only quicker.
            query = f"SELECT {self._prefix}idempotency_check_statement(true)"
            self.check_statement: str = connection.execute(query).fetchall()[0][0]

    def connection(self) -> contextlib.AbstractContextManager[Connection]:
        """Lends a connection. At the end it rolls back a transaction that is still open."""
        prepared = getattr(self._thread, "prepared", None)
        if prepared is None:
            return self._lend(self._pool)
        if prepared.closed:  # a new session would lack what the application has set
            raise psycopg.OperationalError("the prepared connection is lost")
        return rolling_back(prepared)

    @contextlib.contextmanager
    def prepared_connection(self, statement: str) -> Iterator[None]:
        """A middleware takes a connection, and all work of this thread has to use that one."""
        with self._lend(self._pool) as connection:
            connection.execute(statement)
            self._thread.prepared = connection
            try:
                yield
            finally:
                self._thread.prepared = None
                with contextlib.suppress(psycopg.OperationalError):
                    connection.execute("RESET search_path")

    @contextlib.contextmanager
    def _lend(self, slots: Slots) -> Iterator[Connection]:
        connection = slots.get()
        try:
            if connection is None or connection.closed:
                connection = psycopg.connect(
                    self._conninfo, password=self.password, autocommit=True, prepare_threshold=None
                )
            with rolling_back(connection):
                yield connection
        except psycopg.OperationalError:
            if connection is not None and connection.broken:
                logging.warning("a connection was lost")
            raise
        finally:
            slots.put(connection)

    def _call(
        self, connection: Connection, call: str, arguments: list[Any], may_wait: float = 0
    ) -> Reply:
        commits = connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
        deadline = self.guard.deadline(connection, may_wait, commits)
        with deadline, self.guard.discarding_read_only(connection):
            return Reply(*connection.execute(call, arguments).fetchall()[0])

    def open(self, connection: Connection, request: Members, previous: Members | None) -> Reply:
        call = f"SELECT * FROM {self._prefix}idempotency_open(%s, %s)"
        members = dict(request)
        older = members.pop(HELD_BACK, None)
        arguments = [json.dumps(members), previous and json.dumps(previous)]
        reply = self._call(connection, call, arguments, may_wait=self.wait_timeout)
        if older and reply.is_reuse:
            return self.open(connection, members | {"older_fingerprints": older}, previous)
        return reply

    def close(
        self, connection: Connection, claim: Members, response: Members, body: bytes | None
    ) -> Reply:
        call = f"SELECT * FROM {self._prefix}idempotency_close(%s, %s, %s)"
        arguments = [json.dumps(claim), json.dumps(response), body]
        return self._call(connection, call, arguments)

    def mark(self, connection: Connection, claim: Members, always: bool) -> bool:
        call = f"SELECT {self._prefix}idempotency_mark(%s, %s, %s, %s)"
        arguments = [claim["principal_id"], claim["key"], claim["attempt"], always]
        return bool(connection.execute(call, arguments).fetchall()[0][0])

    def mark_alone(self, claim: Members, lock_timeout: str | None) -> None:
        with self._lend(self._spare) as connection, connection.transaction():
            if lock_timeout is not None:
                connection.execute(f"SET LOCAL lock_timeout = {quote(lock_timeout)}")
            with self.guard.deadline(connection), self.guard.discarding_read_only(connection):
                self.mark(connection, claim, always=True)

    def derived_key_query(self, claim: Members, purpose: str) -> str:
        parts = (claim["principal_id"], claim["key"], purpose)
        return f"SELECT {self._prefix}idempotency_key({', '.join(map(quote, parts))})::text"
