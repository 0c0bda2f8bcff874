#!/usr/bin/env python3
"""A thousand clients retry one request while the first one runs. Prints how long an unrelated lock waits, and when the last client has
its response, for our functions and for an INSERT ON CONFLICT written by hand. Usage: one_key.py [CLIENTS]
"""

import asyncio
import os
import pathlib
import subprocess
import sys
import tempfile
import time

import psycopg

ROOT = pathlib.Path(__file__).resolve().parents[2]
PRINCIPAL = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"
ARGUMENTS = f"principal_id => '{PRINCIPAL}', key => '01890a5d-ac96-7b7c-8f89-37c3d0a6c001', "
# The statement that claims the key, and the one that stores the response.
WAYS = {
    "by hand": (
        "INSERT INTO by_hand VALUES (1, 'in_progress') ON CONFLICT DO NOTHING",
        "UPDATE by_hand SET state = 'completed'",
    ),
    "functions": (
        f"SELECT idempotency_begin({ARGUMENTS} action => 'orders.create', request_sha256 => sha256('x'))",
        f"SELECT idempotency_complete({ARGUMENTS} response_status => 201)",
    ),
}


async def retry(connection, claim):
    await connection.execute(claim)
    done = time.monotonic()
    await connection.rollback()
    return done


async def measure(conninfo, clients, way):
    claim, complete = WAYS[way]
    watching = await psycopg.AsyncConnection.connect(conninfo, autocommit=True)
    await watching.execute("TRUNCATE idempotency_keys, by_hand")
    first = await psycopg.AsyncConnection.connect(conninfo)
    await first.execute(claim)
    connections = [await psycopg.AsyncConnection.connect(conninfo) for _ in range(clients)]
    retries = [asyncio.create_task(retry(connection, claim)) for connection in connections]
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
    while (await (await watching.execute(waiting)).fetchone())[0] < clients:
        pass
    longest = 0
    end = time.monotonic() + 3  # every retry looks for a deadlock after deadlock_timeout, a second
    while time.monotonic() < end:
        begin = time.monotonic()
        await watching.execute("SELECT pg_advisory_xact_lock(1)")
        longest = max(longest, time.monotonic() - begin)
    await first.execute(complete)
    await first.commit()
    committed = time.monotonic()
    last = max(await asyncio.gather(*retries))
    for connection in [watching, first, *connections]:
        await connection.close()
    print(
        f"{way}: an unrelated lock waits {longest * 1000:.0f} ms at most, the last response comes {last - committed:.2f} s after the commit",
        flush=True,
    )


async def main(clients, rounds):
    with tempfile.TemporaryDirectory() as work:
        os.chmod(work, 0o755)
        cluster = f"{ROOT}/tests/support/cluster.sh"
        options = ["-c", f"max_connections={clients + 20}", "-c", "lock_timeout=2min"]
        conninfo = subprocess.run(
            [cluster, "start", f"{work}/c", *options], stdout=subprocess.PIPE, text=True, check=True
        ).stdout.strip()
        try:
            subprocess.run(
                [ROOT / "migrations/migrate", "up", conninfo], stdout=subprocess.DEVNULL, check=True
            )
            with psycopg.connect(conninfo) as connection:
                connection.execute(f"INSERT INTO principals VALUES ('{PRINCIPAL}')")
                connection.execute("CREATE TABLE by_hand (key integer PRIMARY KEY, state text)")
            for _ in range(rounds):
                for way in WAYS:
                    await measure(conninfo, clients, way)
        finally:
            subprocess.run([cluster, "stop", f"{work}/c"], check=True)


asyncio.run(main(int((sys.argv + ["1000"])[1]), 3))
