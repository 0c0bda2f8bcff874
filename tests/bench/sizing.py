#!/usr/bin/python3
"""Prints the disk space, the WAL and the transaction ids of a key, and the cost of its cleanup.

Run it by hand for the section Sizing of the manual. Only the CPU time depends on the machine.
"""

import json
import tempfile
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import psycopg

import processes
from instructions import Connection, Request, by_protocol, with_own_commits, without_key
from page import markdown
from postgres import Database, Server, running_server
from workload import REQUEST_BODY, USERS, new_key, orders

SERVER = ["autovacuum=off", "checkpoint_timeout=1h", "max_wal_size=16GB", "shared_buffers=512MB"]
KEYS = 500_000  # in the large table
PRINCIPALS = [uuid.UUID(int=number) for number in range(1, 10_001)]

# Copies the one key of the table for all principals in turn, as if a day had passed since then.
FILL = f"""
SET LOCAL session_replication_role = replica; -- the principals are there
WITH first AS (DELETE FROM idempotency_keys RETURNING *)
INSERT INTO idempotency_keys
SELECT lpad(to_hex(n % {len(PRINCIPALS)} + 1), 32, '0')::uuid, lpad(to_hex(n), 32, '0')::uuid,
  action, request_sha256, state, response_status, response_body, resource_id,
  made, made + '1 day'
FROM first, generate_series(1, {KEYS}) AS n,
  LATERAL (SELECT now() - interval '2 days' + n * interval '1 ms') AS t (made)"""


def small_response() -> str:
    """Of 180 bytes."""
    order = {"id": str(new_key()), "customer_id": str(uuid.uuid4()), "sku": "A-1", "quantity": 2}
    order |= {"price": 99, "state": "open", "due": "2030-01-01", "version": 1}
    return json.dumps(order, separators=(",", ":"))


class Way(NamedTuple):
    name: str
    send: Callable[[Connection, Request], None]
    response: str


NO_KEY = Way("no key", without_key, "")
WAYS = [
    Way("180 bytes", by_protocol, small_response()),
    Way("2 KB", by_protocol, orders(2_000)),
    Way("180 bytes, own commits", with_own_commits, small_response()),
    Way("2 KB, own commits", with_own_commits, orders(2_000)),
]


class Usage(NamedTuple):
    """All but the ids are bytes."""

    table: float
    indexes: float
    wal: float
    transaction_ids: float

    def beyond(self, other: "Usage", count: int = 1) -> "Usage":
        return Usage(*((own - others) / count for own, others in zip(self, other)))


def usage_of(database: Database) -> Usage:
    so_far = """
        SELECT pg_table_size('idempotency_keys'), pg_indexes_size('idempotency_keys'),
          pg_current_wal_insert_lsn() - '0/0', pg_snapshot_xmax(pg_current_snapshot())::text"""
    return Usage(*map(float, database.row(so_far)))


def new_database(server: Server) -> Database:
    database = server.new_database(f"sizing_{uuid.uuid4().hex}", "extension")
    database.execute("ALTER TABLE effects RENAME sku TO note")
    database.row(
        "WITH added AS (INSERT INTO principals SELECT unnest(%s::uuid[]) ON CONFLICT DO NOTHING)"
        " SELECT",
        PRINCIPALS,
    )
    return database


def send(database: Database, way: Way, principals: Sequence[uuid.UUID]) -> Usage:
    """Sends a request for each of them, right after a checkpoint. Returns the usage of one."""
    database.execute("CHECKPOINT")
    before = usage_of(database)
    with psycopg.connect(database.conninfo, autocommit=True) as connection:
        for principal in principals:
            way.send(connection, Request(principal, new_key(), REQUEST_BODY, way.response.encode()))
    return usage_of(database).beyond(before, len(principals))


def large_database(server: Server) -> Database:
    database = new_database(server)
    send(database, WAYS[0], USERS[:1])
    database.execute(FILL)
    database.execute("VACUUM ANALYZE")
    return database


def requests_table(server: Server, large: Database) -> str:
    few = USERS * 50
    # The keys of each are on another page of the primary key, which goes into the WAL as a whole.
    many = PRINCIPALS[::5]
    plain_of_few = send(new_database(server), NO_KEY, few)
    plain_of_many = send(large, NO_KEY, many)
    rows = [["Response", "table", "indexes", "WAL", "WAL, 10,000 principals", "transaction ids"]]
    for way in WAYS:
        of_few = send(new_database(server), way, few).beyond(plain_of_few)
        of_many = send(large, way, many).beyond(plain_of_many)
        figures = [of_few.table, of_few.indexes, of_few.wal, of_many.wal, of_few.transaction_ids]
        rows.append([way.name, *(f"{figure:,.0f}" for figure in figures)])
    return markdown(rows)


def cleanup_table(large: Database) -> str:
    """A checkpoint comes before each step, as it would in the day that a key lives."""
    (pid,) = large.row("SELECT pg_backend_pid()")
    rows = [["Step", "keys per CPU second", "WAL per key"]]
    for statement in ("CALL idempotency_cleanup()", "VACUUM (PARALLEL 0) idempotency_keys"):
        large.execute("CHECKPOINT")
        before, cpu_before = usage_of(large), processes.cpu_seconds([pid])[pid]
        large.execute(statement)
        seconds = processes.cpu_seconds([pid])[pid] - cpu_before
        wal = usage_of(large).beyond(before, KEYS).wal
        rows.append([f"`{statement}`", f"{KEYS / seconds:,.0f}", f"{wal:,.0f}"])
    if large.row("SELECT count(*) FROM idempotency_keys WHERE expires_at < now()") != (0,):
        raise RuntimeError("the cleanup has left expired keys")
    return markdown(rows)


def main() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work:
        Path(work).chmod(0o755)
        with running_server(Path(work) / "c", SERVER) as server:
            large = large_database(server)
            print("Per request, beyond the same one without a key. Sizes are in bytes.\n")
            print(requests_table(server, large))
            print(cleanup_table(large))


if __name__ == "__main__":
    main()
