#!/usr/bin/python3
"""Prints the disk space, the WAL and the transaction ids of a key, and the cost of its cleanup.

Run it by hand for the section Sizing of the manual. Only the CPU time depends on the machine.
Every measurement of WAL follows a checkpoint, because in production the steps of a key's life are
hours apart, so each step logs whole pages again.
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
from page import markdown, median_and_range
from postgres import Database, Server, output_of, running_server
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

# Vacuum rewrites every index page that has a deleted key. Deleting all keys at once would spread
# that cost over far more keys than in production, so only the oldest 5% expire.
EXPIRING_KEYS = 2_500
LIVE_KEYS = 47_500

# Copied rows would lack the dead row version that a request leaves for the first vacuum.
STORE_KEYS = """
CREATE PROCEDURE store_keys(principal uuid, keys uuid[], ttl text, response bytea)
LANGUAGE plpgsql AS $$
DECLARE
  key uuid;
  claim json;
BEGIN
  FOREACH key IN ARRAY keys LOOP
    SET LOCAL synchronous_commit = off;
    claim := (idempotency_open(jsonb_build_object('user', principal, 'key', key, 'ttl', ttl,
      'key_format', 'uuid', 'action', 'orders.create', 'fingerprint', repeat('ab', 32)))).claim;
    PERFORM idempotency_close(claim,
      '{"status": 201, "headers": {"Content-Type": "application/json"}}', response);
    COMMIT;
  END LOOP;
END $$"""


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
    database.execute(STORE_KEYS)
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


class Cost(NamedTuple):
    """The cost of a statement per key."""

    wal: float
    cpu_microseconds: float


def cost_of(database: Database, statement: str, keys: int) -> Cost:
    (pid,) = database.row("SELECT pg_backend_pid()")
    database.execute("CHECKPOINT")
    before, cpu_before = usage_of(database), processes.cpu_seconds([pid])[pid]
    database.execute(statement)
    seconds = processes.cpu_seconds([pid])[pid] - cpu_before
    return Cost(usage_of(database).beyond(before, keys).wal, seconds * 1e6 / keys)


def storing(count: int, make_key: Callable[[], uuid.UUID], ttl: str, response: str) -> str:
    """Returns the statement that stores this many keys for one principal."""
    keys = ",".join(str(make_key()) for _ in range(count))
    return f"CALL store_keys('{USERS[0]}', '{{{keys}}}', '{ttl}', '{response}')"


def upkeep_costs(server: Server, response: str, make_key: Callable[[], uuid.UUID]) -> list[Cost]:
    """Returns the costs of the first vacuum, a freeze, the cleanup and the last vacuum."""
    database = new_database(server)
    database.execute(storing(EXPIRING_KEYS, make_key, "1 s", response))
    database.execute("SELECT pg_sleep_until(max(expires_at)) FROM idempotency_keys")
    database.execute(storing(LIVE_KEYS, make_key, "1 day", response))
    database.execute("ANALYZE idempotency_keys")
    database.execute("SET idempotency.wait_timeout = '1ms'")  # the cleanup's grace period
    all_keys = EXPIRING_KEYS + LIVE_KEYS
    costs = [
        cost_of(database, "VACUUM (PARALLEL 0) idempotency_keys", all_keys),
        cost_of(database, "VACUUM (PARALLEL 0, FREEZE) idempotency_keys", all_keys),
        cost_of(database, "CALL idempotency_cleanup()", EXPIRING_KEYS),
        cost_of(database, "VACUUM (PARALLEL 0) idempotency_keys", EXPIRING_KEYS),
    ]
    if database.row("SELECT count(*) FROM idempotency_keys") != (LIVE_KEYS,):
        raise RuntimeError("the cleanup did not delete exactly the expired keys")
    return costs


def upkeep_table(server: Server) -> str:
    """Only a key that outlives vacuum_freeze_min_age is frozen, so the totals omit the freeze."""
    rows = [["Keys", "first vacuum", "cleanup", "last vacuum", "total", "freeze", "CPU µs"]]
    for way in WAYS[:2]:
        for kind, make_key in (("UUIDv7", new_key), ("random", uuid.uuid4)):
            first, freeze, cleanup, last = upkeep_costs(server, way.response, make_key)
            wal, cpu = zip(first, cleanup, last)
            figures = [*wal, sum(wal), freeze.wal, sum(cpu)]
            rows.append([f"{way.name}, {kind}", *(f"{figure:,.0f}" for figure in figures)])
    return markdown(rows)


def partitions_table(server: Server) -> str:
    """The two tables take turns, so that other load on the machine affects both alike."""
    databases = {"plain": new_database(server), "partitioned": new_database(server)}
    partitioned = databases["partitioned"]
    output_of("migrations/migrate", "up", partitioned.conninfo, "migrations/partitioned")
    partitioned.execute("CALL idempotency_cleanup()")  # adds the next day's partitions
    rounds, keys = 9, 500
    times: dict[str, list[float]] = {name: [] for name in databases}
    for _ in range(rounds):
        for name, database in databases.items():
            statement = storing(keys, new_key, "1 day", WAYS[1].response)
            times[name].append(cost_of(database, statement, keys).cpu_microseconds)
    rows = [[name, median_and_range(figures, digits=0)] for name, figures in times.items()]
    return markdown([["Table", "CPU µs to store a key with 2 KB"], *rows])


def main() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work:
        Path(work).chmod(0o755)
        with running_server(Path(work) / "c", SERVER) as server:
            large = large_database(server)
            print("Per request, beyond the same one without a key. Sizes are in bytes.\n")
            print(requests_table(server, large))
            print("Bytes of WAL per key after its request.\n")
            print(upkeep_table(server))
            print(partitions_table(server))


if __name__ == "__main__":
    main()
