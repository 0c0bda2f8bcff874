#!/usr/bin/env python3
"""How long idempotency_begin takes with many keys in the table, compared with a tenth of them, and while the cleanup deletes as many expired ones.
Usage: many_keys.py [KEYS, default ten million]"""

import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import uuid

import psycopg

ROOT = pathlib.Path(__file__).resolve().parents[2]
PRINCIPALS = 10_000
SERVER = [
    "autovacuum=off",
    "checkpoint_timeout=1h",
    "max_wal_size=64GB",
    "shared_buffers=2GB",
    "synchronous_commit=off",
]
# Each key belongs to one of the principals, and was made at another time in the last day.
FILL = """
  INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, response_status, response_body, created_at, expires_at)
  SELECT lpad(to_hex(n %% %s), 32, '0')::uuid, rpad(lpad(to_hex((extract(epoch FROM made) * 1000)::bigint), 12, '0') || '7' || lpad(to_hex(n), 8, '0'), 32, '8')::uuid,
    'orders.create', sha256(n::text::bytea), 'completed', 201, '{"id": 1, "version": 1}', made, made + %s::interval
  FROM generate_series(1, %s) AS n, LATERAL (SELECT now() - interval '1 day' * (1 - n / %s::float)) AS t (made)"""


def database(conninfo, name, keys, life):
    psycopg.connect(conninfo, autocommit=True).execute(f"CREATE DATABASE {name}")
    conninfo = conninfo.replace("dbname=postgres", f"dbname={name}")
    subprocess.run(
        [ROOT / "migrations/migrate", "up", conninfo], stdout=subprocess.DEVNULL, check=True
    )
    connection = psycopg.connect(conninfo, autocommit=True)
    connection.execute(
        "INSERT INTO principals SELECT lpad(to_hex(n), 32, '0')::uuid FROM generate_series(0, %s) AS n",
        [PRINCIPALS],
    )
    connection.execute("SET session_replication_role = replica")  # the principals are there
    connection.execute(FILL, [PRINCIPALS, life, keys, keys])
    connection.execute("RESET session_replication_role")
    connection.execute("VACUUM ANALYZE")
    connection.execute("CHECKPOINT")
    print(f"{name}: {keys} keys", flush=True)
    return connection


def begin(connection):
    """Microseconds of one call, with a new key."""
    principal = uuid.UUID(int=uuid.uuid4().int % PRINCIPALS)
    key = uuid.UUID(f"{int(time.time() * 1000):012x}7{uuid.uuid4().hex[13:]}")
    with connection.transaction():
        start = time.perf_counter()
        connection.execute(
            "SELECT idempotency_begin(%s, %s, 'orders.create', sha256('x'))", [principal, key]
        )
        duration = time.perf_counter() - start
        connection.execute("SELECT idempotency_complete(%s, %s, 201)", [principal, key])
    return duration * 1e6


def slowest_percent(durations):
    return statistics.quantiles(durations, n=100)[-1]


def main(keys):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work:
        os.chmod(work, 0o755)
        cluster = f"{ROOT}/tests/support/cluster.sh"
        conninfo = subprocess.run(
            [
                cluster,
                "start",
                f"{work}/c",
                *(part for setting in SERVER for part in ("-c", setting)),
            ],
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        ).stdout.strip()
        try:
            few, many = (
                database(conninfo, name, count, "2 days")
                for name, count in (("few", keys // 10), ("many", keys))
            )
            ratios = []
            for _ in range(50):  # by turns
                durations = [
                    statistics.median(begin(connection) for _ in range(200))
                    for connection in (few, many)
                ]
                ratios.append(durations[1] / durations[0])
            print(
                f"begin with {keys} live keys takes {statistics.median(ratios):.2f} times as long as with {keys // 10}",
                flush=True,
            )

            expired = database(conninfo, "expired", keys, "-1 day")
            usual = [begin(expired) for _ in range(20_000)]
            cleaner = psycopg.connect(expired.info.dsn, autocommit=True)
            cleanup = threading.Thread(target=cleaner.execute, args=["CALL idempotency_cleanup()"])
            start = time.monotonic()
            cleanup.start()
            during = []
            while cleanup.is_alive():
                during.append(begin(expired))
            ratio = slowest_percent(during) / slowest_percent(usual)
            print(
                f"the cleanup of {keys} keys takes {time.monotonic() - start:.0f} s. The slowest percent of {len(during)} calls takes {ratio:.2f} times as long as usual,"
                f" the median {statistics.median(during) / statistics.median(usual):.2f} times"
            )
        finally:
            subprocess.run([cluster, "stop", f"{work}/c"], check=True)


main(int((sys.argv + ["10000000"])[1]))
