#!/usr/bin/env python3
"""Prints the transaction ids of a key, and its disk space and WAL after days of use.

    sizing.py [PATTERN-OF-WAYS]

Run it by hand for the section Sizing of the manual. It takes several minutes.

A new table would understate the WAL, most of which is whole pages that are logged on their first
change after a checkpoint. That share drifts upwards as new rows fill the holes of old pages. So we
move the server's clock ahead in steps of five minutes, and let requests, the cleanup, vacuum and
checkpoints take turns as they do with the default settings.
"""

import contextlib
import json
import os
import random
import re
import struct
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import psycopg

from instructions import Request, by_protocol, with_own_commits, without_key
from page import markdown
from postgres import Database, Server, output_of, running_server
from workload import REQUEST_BODY, USERS, new_key, orders

# We run vacuum ourselves, because waiting for autovacuum would take most of the time.
SERVER = ["autovacuum=off", "checkpoint_timeout=1d", "synchronous_commit=off"]
STEP_SECONDS = 300
STEPS_PER_DAY = 24 * 3600 // STEP_SECONDS
SESSIONS = 2  # each fills its own page, as the connections of a pool do
KEYS_PER_STEP = 100
MANY_USERS = 500_000

# The requests run inside the server, which saves their round trips. Their handler inserts a row.
REQUESTS = """
CREATE FUNCTION user_id(number integer) RETURNS uuid
RETURN lpad(to_hex(number), 32, '0')::uuid;

CREATE FUNCTION uuid_v7() RETURNS uuid
RETURN (lpad(to_hex((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 12, '0')
  || '7' || right(replace(gen_random_uuid()::text, '-', ''), 19))::uuid;

CREATE TABLE responses (number bigint PRIMARY KEY, body bytea);

CREATE PROCEDURE send_requests(count integer, users integer, random_keys boolean, own boolean)
LANGUAGE plpgsql AS $$
DECLARE
  responses bigint := (SELECT max(number) FROM responses);
  ending jsonb := '{"status": 201, "headers": {"content-type": "application/json"}}';
  principal uuid;
  key uuid;
  attempt uuid;
  opening jsonb;
  claim json;
  chosen bigint;
BEGIN
  FOR request IN 1..count LOOP
    principal := user_id(1 + floor(random() * users)::integer);
    key := CASE WHEN random_keys THEN gen_random_uuid() ELSE uuid_v7() END;
    chosen := 1 + floor(random() * responses);
    opening := jsonb_build_object('user', principal, 'key', key, 'key_format', 'text',
      'action', 'orders.create', 'fingerprint', encode(sha256(uuid_send(key)), 'hex'));
    IF own THEN
      attempt := gen_random_uuid();
      claim := (idempotency_open(opening || jsonb_build_object('attempt', attempt))).claim;
      COMMIT;
      INSERT INTO effects (sku) VALUES ('A-1');
      PERFORM idempotency_mark(principal, key, attempt);
      COMMIT;
      ending := ending || '{"marked": true, "single_commit": true}';
    ELSE
      claim := (idempotency_open(opening)).claim;
      INSERT INTO effects (sku) VALUES ('A-1');
    END IF;
    PERFORM idempotency_close(claim, ending, body) FROM responses WHERE number = chosen;
    COMMIT;
  END LOOP;
END $$"""

# Autovacuum's rule, with its default thresholds.
IS_VACUUM_DUE = """
SELECT pg_stat_get_dead_tuples(oid) > 50 + 0.2 * reltuples
  OR pg_stat_get_ins_since_vacuum(oid) > 1000 + 0.2 * reltuples
FROM pg_class
WHERE oid = 'idempotency_keys'::regclass"""

STORED_KEYS = """
SELECT count(*) FILTER (WHERE response_status = 201),
  pg_table_size('idempotency_keys'), pg_indexes_size('idempotency_keys')
FROM idempotency_keys"""


class Way(NamedTuple):
    large_response: bool = False
    own_commits: bool = False
    users: int = 1
    random_keys: bool = False
    steps_per_checkpoint: int = 1
    foreign_key: bool = True
    wal_compression: str = "off"
    days: int = 4


WORST = Way(users=MANY_USERS, random_keys=True)
WAYS = {
    "180 bytes": Way(days=21),
    "2 KB": Way(large_response=True),
    "own commits": Way(own_commits=True),
    "worst case, 180 bytes": WORST,
    "worst case, 2 KB": WORST._replace(large_response=True),
    "worst case, own commits": WORST._replace(own_commits=True),
    "worst case, 180 bytes, no foreign key": WORST._replace(foreign_key=False),
    "worst case, 180 bytes, lz4": WORST._replace(wal_compression="lz4"),
    "worst case, 180 bytes, hourly checkpoints": WORST._replace(steps_per_checkpoint=12),
}


class Clock:
    """The time of day of a server that was started with this environment."""

    def __init__(self, folder: Path) -> None:
        library = folder / "clock.so"
        source = Path(__file__).resolve().with_name("sizing_clock.cpp")
        output_of("c++", "-std=c++23", "-O2", "-shared", "-fPIC", "-o", library, source)
        self._file = folder / "clock"
        self._file.write_bytes(struct.pack("q", 0))
        self._seconds_ahead = 0
        self.environment = {"LD_PRELOAD": str(library), "CLOCK_FILE": str(self._file)}

    def advance(self, seconds: int) -> None:
        self._seconds_ahead += seconds
        with self._file.open("r+b") as file:  # the server has mapped it, so do not truncate it
            file.write(struct.pack("q", self._seconds_ahead))


@contextlib.contextmanager
def server_with_clock(way: Way) -> Iterator[tuple[Server, Clock]]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work, contextlib.ExitStack() as stack:
        Path(work).chmod(0o755)
        clock = Clock(Path(work))
        settings = [*SERVER, f"wal_compression={way.wal_compression}"]
        with mock.patch.dict(os.environ, clock.environment):
            server = stack.enter_context(running_server(Path(work) / "c", settings))
        yield server, clock


def response(way: Way) -> str:
    """The sizes vary, because equal rows can fill their pages exactly, which hides the drift."""
    if way.large_response:
        return orders(random.randint(1_700, 2_400))
    order = {"id": str(new_key()), "customer_id": str(uuid.uuid4()), "sku": "A-1", "quantity": 2}
    order |= {"price": 99, "state": "open", "note": "x" * random.randint(0, 42)}
    return json.dumps(order, separators=(",", ":"))


def new_database(server: Server, way: Way) -> Database:
    database = server.new_database(f"sizing_{uuid.uuid4().hex}", "extension")
    database.execute(REQUESTS)
    database.execute(
        f"INSERT INTO principals SELECT user_id(n) FROM generate_series(1, {way.users}) AS n"
        " ON CONFLICT DO NOTHING"
    )
    # Equal responses in one page would flatter wal_compression.
    bodies = [response(way) for _ in range(1_000)]
    database.row(
        "WITH added AS (INSERT INTO responses SELECT number, body"
        " FROM unnest(%s::bytea[]) WITH ORDINALITY AS given (body, number)) SELECT",
        [body.encode() for body in bodies],
    )
    database.execute("VACUUM ANALYZE principals, responses")
    if not way.foreign_key:
        database.execute(
            "ALTER TABLE idempotency_keys DROP CONSTRAINT idempotency_keys_principal_id_fkey"
        )
    return database


def wal_position(database: Database) -> int:
    return int(database.row("SELECT pg_current_wal_insert_lsn() - '0/0'")[0])


def run_day(database: Database, sessions: list[Database], clock: Clock, way: Way) -> list[float]:
    """Returns the bytes per key of the table, the indexes and the WAL."""
    arguments = f"{KEYS_PER_STEP // SESSIONS}, {way.users}, {way.random_keys}, {way.own_commits}"
    start = wal_position(database)
    for step in range(STEPS_PER_DAY):
        if step % way.steps_per_checkpoint == 0:
            database.execute("CHECKPOINT")
        # The cleanup runs halfway between two batches of requests, so no key is about to expire.
        clock.advance(STEP_SECONDS // 2)
        database.execute("CALL idempotency_cleanup()")
        database.execute("SELECT pg_stat_force_next_flush()")
        if database.row(IS_VACUUM_DUE) == (True,):
            database.execute("VACUUM (PARALLEL 0) idempotency_keys")
        clock.advance(STEP_SECONDS // 2)
        for session in sessions:
            session.execute(f"CALL send_requests({arguments})")
            session.execute("SELECT pg_stat_force_next_flush()")
    wal = wal_position(database) - start

    sent = STEPS_PER_DAY * KEYS_PER_STEP
    stored, table, indexes = database.row(STORED_KEYS)
    if abs(stored - sent) > KEYS_PER_STEP:
        raise RuntimeError(f"the table has {stored} completed keys, but a day has {sent}")
    return [table / sent, indexes / sent, wal / sent]


def print_days(name: str, way: Way) -> None:
    with server_with_clock(way) as (server, clock):
        database = new_database(server, way)
        sessions = [Database(database.host, database.name) for _ in range(SESSIONS)]
        for day in range(1, way.days + 1):
            figures = (f"{figure:,.0f}" for figure in run_day(database, sessions, clock, way))
            print(f"| {name} | {day} | {' | '.join(figures)} |", flush=True)
        for session in sessions:
            session.close()


def print_transaction_ids() -> None:
    """Sends the statements of a library, because its savepoints take transaction ids too."""
    next_id = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint"
    with server_with_clock(Way()) as (server, _):
        database = server.new_database("ids", "extension")
        database.execute("ALTER TABLE effects RENAME sku TO note")
        with psycopg.connect(database.conninfo, autocommit=True) as connection:
            for send in (without_key, by_protocol, with_own_commits):
                (before,) = database.row(next_id)
                send(
                    connection,
                    Request(USERS[0], new_key(), REQUEST_BODY, b"{}", has_extension=True),
                )
                print(f"Transaction ids, {send.__name__}: {database.row(next_id)[0] - before}")


def main(pattern: str = "") -> None:
    print_transaction_ids()
    print()
    print(markdown([["Bytes per key", "day", "table", "indexes", "WAL"]]), end="")
    for name, way in WAYS.items():
        if re.search(pattern, name):
            print_days(name, way)


if __name__ == "__main__":
    main(*sys.argv[1:])
