#!/usr/bin/env python3
"""Random sessions on few keys: every isolation level, savepoints, two-phase commit, kills, cancels, a running cleanup, and a table that is vacuumed,
altered and indexed again all the time. Then there is one effect per key, no committed row in progress, no lock left behind and no broken index. Prints counts, then a line per claim.
Usage: tests/faults/sessions.py [SECONDS [portable]], for the functions of sql/portable; SEED=N makes the same choices again."""
import collections
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import threading
import time
import uuid

import psycopg

os.chdir(pathlib.Path(__file__).resolve().parents[2])
SECONDS = int(sys.argv[1]) if len(sys.argv) > 1 else 60
MIGRATE = sys.argv[2] if len(sys.argv) > 2 else "up"
SEED = int(os.environ.get("SEED", time.time_ns() % 1_000_000))
SESSIONS = 8
PRINCIPAL = uuid.UUID("01890000-0000-7000-8000-000000000000")
# A client has to expect a conflict, a wait that took too long, a key left in progress, a cancel (also of SAVEPOINT), a lost connection, and a prepared
# transaction that disturb() has ended.
EXPECTED = {"40001", "40P01", "IK001", "55P03", "IK002", "57014", "25P02", "3B001", "57P01", "42704", None}

calls, errors = collections.Counter(), collections.Counter()
replays = []  # the id of the effect that each replay spoke of
stop = threading.Event()


class Session:
    """One client. It chooses at random what to do next."""

    def __init__(self, conninfo, number):
        self.conninfo, self.random, self.connection = conninfo, random.Random(SEED * 1000 + number), None

    def run(self, sql, *values):
        calls[sql.split("(")[0].split()[-1] if "(" in sql else sql.split()[0]] += 1
        return self.connection.execute(sql, values)

    def key(self):
        """One of a few keys that many use now. Every fourth expires at once, and begins again."""
        number = int(time.monotonic() * 20) * 4 + self.random.randrange(12)
        return uuid.UUID(int=PRINCIPAL.int + number), number % 4 == 0

    def request(self):
        key, is_short = self.key()
        ttl = f"{self.random.randrange(1, 50)} ms" if is_short else "1 day"
        self.run("SAVEPOINT request")
        row = self.run("SELECT outcome, response_body->>'id', expires_at - %s::interval, expires_at"
                       " FROM idempotency_begin(%s, %s, 'test', sha256('x'), %s::interval)", ttl, PRINCIPAL, key, ttl).fetchone()
        if row[0] == "replay" and row[1] and row[1] not in self.own:
            replays.append(row[1])
        if row[0] != "started":
            return
        effect = uuid.uuid4()
        self.own.add(str(effect))
        self.run("INSERT INTO effects VALUES (%s, %s, %s, %s)", key, effect, *row[2:])
        if self.random.random() < 0.02:
            time.sleep(self.random.random() / 10)  # longer than a short life, and than some clients wait
        end = self.random.random()
        if end < 0.7:
            self.run("SELECT idempotency_complete(%s, %s, 201, jsonb_build_object('id', %s::text))", PRINCIPAL, key, effect)
        elif end < 0.8:
            self.run("ROLLBACK TO request")
            self.run("SELECT outcome FROM idempotency_save_final(%s, %s, 'test', sha256('x'), 409)", PRINCIPAL, key)
        elif end < 0.9:
            self.run("ROLLBACK TO request")
        # Else it stays in progress, and COMMIT must fail.

    def transaction(self):
        self.own = set()  # effects that no other session knows yet
        self.run("BEGIN ISOLATION LEVEL " + self.random.choice(["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]))
        self.run(f"SET LOCAL lock_timeout = {self.random.choice([0, 5, 200])}")
        for _ in range(self.random.randrange(1, 4)):
            try:
                self.request()
            except psycopg.Error as error:
                if self.random.random() < 0.5 or self.connection.closed:
                    raise
                self.count(error)
                self.run("ROLLBACK TO request")
        end = self.random.random()
        if end < 0.2:
            name = str(uuid.uuid4())
            self.run(f"PREPARE TRANSACTION '{name}'")
            self.run(self.random.choice(["COMMIT PREPARED", "COMMIT PREPARED", "ROLLBACK PREPARED"]) + f" '{name}'")
        else:
            self.run("COMMIT" if end < 0.9 else "ROLLBACK")

    @staticmethod
    def count(error):
        errors[error.sqlstate] += 1
        if error.sqlstate not in EXPECTED:
            print(f"# {error.sqlstate}: {error}", flush=True)

    def __call__(self):
        while not stop.is_set():
            try:
                if self.connection is None or self.connection.closed:
                    self.connection = psycopg.connect(self.conninfo, autocommit=True)
                self.transaction()
            except psycopg.Error as error:
                self.count(error)
                try:
                    self.connection.execute("ROLLBACK")
                except psycopg.Error:
                    self.connection.close()


def disturb(conninfo):
    """Kills and cancels sessions, cleans up, and ends what a killed session left prepared."""
    choice = random.Random(SEED)
    with psycopg.connect(conninfo, autocommit=True) as connection:
        while not stop.wait(0.002):
            calls["idempotency_cleanup"] += 1
            connection.execute("CALL idempotency_cleanup(100)")
            if choice.random() > 0.1:
                continue
            connection.execute(f"SELECT {choice.choice(['pg_terminate_backend', 'pg_cancel_backend', 'pg_cancel_backend'])}(pid) FROM pg_stat_activity"
                               " WHERE datname = current_database() AND pid <> pg_backend_pid() AND application_name <> 'maintenance' ORDER BY random() LIMIT 1")
            end_prepared(connection, "1 s")


MAINTENANCE = [
    "VACUUM idempotency_keys",
    "ANALYZE idempotency_keys",
    "ALTER TABLE idempotency_keys SET (fillfactor = 90)",
    "REINDEX INDEX CONCURRENTLY idempotency_keys_pkey",
    "CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS new_key ON idempotency_keys (principal_id, key)",
    "DROP INDEX CONCURRENTLY IF EXISTS new_key",
]


def maintain(conninfo: str) -> None:
    """Does to the table what autovacuum and its owner may do at any moment."""
    choice = random.Random(SEED)
    with psycopg.connect(conninfo, autocommit=True, application_name="maintenance") as connection:
        connection.execute("SET lock_timeout = '100ms'")
        connection.execute("SET max_parallel_maintenance_workers = 0")  # disturb() would end them
        while not stop.wait(0.002):
            try:
                connection.execute(choice.choice(MAINTENANCE))
                calls["maintenance"] += 1
            except (psycopg.errors.LockNotAvailable, psycopg.errors.DeadlockDetected):
                for (index,) in connection.execute("SELECT indexrelid::regclass::text FROM pg_index WHERE NOT indisvalid").fetchall():
                    try:
                        connection.execute(f"DROP INDEX {index}")  # what a concurrent command left
                    except psycopg.errors.LockNotAvailable:
                        pass


def end_prepared(connection, age):
    for (name,) in connection.execute("SELECT gid FROM pg_prepared_xacts WHERE prepared < now() - %s::interval", [age]).fetchall():
        try:
            connection.execute(f"COMMIT PREPARED '{name}'")
        except psycopg.errors.UndefinedObject:
            pass  # its own session was faster


CLAIMS = {
    "one effect a key": "SELECT key, count(*) FROM effects WHERE expires_at - called_at = '1 day' GROUP BY key HAVING count(*) > 1",
    "an expired key starts again only after its life and its first request": """
        SELECT * FROM (SELECT *, lag(expires_at) OVER life AS expired, lag(pg_xact_commit_timestamp(xmin)) OVER life AS committed, lag(transaction) OVER life AS before
          FROM effects WHERE expires_at - called_at < '1 day' WINDOW life AS (PARTITION BY key ORDER BY called_at)) AS e
        WHERE called_at < expired OR (called_at < committed AND transaction <> before)""",
    "no committed row in progress": "SELECT * FROM idempotency_keys WHERE state <> 'completed'",
    "each stored success has its effect": """SELECT * FROM idempotency_keys WHERE response_status = 201 AND NOT EXISTS
        (SELECT FROM effects WHERE effects.id::text = response_body->>'id')""",
    "each effect has its stored response": """SELECT * FROM effects WHERE expires_at - called_at = '1 day' AND NOT EXISTS
        (SELECT FROM idempotency_keys AS k WHERE k.key = effects.key AND response_body->>'id' = effects.id::text)""",
    "the table is whole": "SELECT * FROM verify_heapam('idempotency_keys')",
    "each row is in each index": """SELECT * FROM (SELECT bt_index_check(indexrelid, true)::text AS error FROM pg_index
        WHERE indrelid = 'idempotency_keys'::regclass AND indisvalid) AS checked WHERE error <> ''""",
    "no lock is left": "SELECT * FROM pg_locks WHERE pid IS DISTINCT FROM pg_backend_pid() AND locktype IN ('transactionid', 'relation', 'tuple', 'advisory')"
                       " AND database IS DISTINCT FROM 0 AND mode <> 'SIReadLock'",
}


def main():
    failed = False

    def result(claim, findings):
        nonlocal failed
        failed = failed or bool(findings)
        print(f"not ok {claim}\n" + "\n".join(map(str, findings[:10])) if findings else f"ok {claim}", flush=True)

    with tempfile.TemporaryDirectory() as work:
        os.chmod(work, 0o755)
        cluster = f"{work}/c"
        settings = ["max_prepared_transactions=100", "track_commit_timestamp=on"]
        conninfo = subprocess.run(["tests/support/cluster.sh", "start", cluster, *(part for s in settings for part in ("-c", s))],
                                  stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
        try:
            subprocess.run(["migrations/migrate", MIGRATE, conninfo], stdout=subprocess.DEVNULL, check=True)
            with psycopg.connect(conninfo, autocommit=True) as connection:
                connection.execute("CREATE TABLE effects (key uuid, id uuid, called_at timestamptz, expires_at timestamptz, transaction xid8 DEFAULT pg_current_xact_id())")
                connection.execute("INSERT INTO principals VALUES (%s)", [PRINCIPAL])
                connection.execute("CREATE EXTENSION amcheck")
            threads = [threading.Thread(target=Session(conninfo, number)) for number in range(SESSIONS)]
            threads += [threading.Thread(target=work, args=[conninfo]) for work in (disturb, maintain)]
            for thread in threads:
                thread.start()
            time.sleep(SECONDS)
            stop.set()
            for thread in threads:
                thread.join()
            with psycopg.connect(conninfo, autocommit=True) as connection:
                end_prepared(connection, "0")
                print(f"# seed {SEED}, {sum(calls.values())} calls: {dict(calls)}\n# errors: {dict(errors)}", flush=True)
                result("only errors that a client has to expect", sorted(str(code) for code in errors if code not in EXPECTED))
                for claim, findings in CLAIMS.items():
                    result(claim, connection.execute(findings).fetchall())
                effects = {str(id) for (id,) in connection.execute("SELECT id FROM effects")}
                result("each replay speaks of a committed effect", [id for id in replays if id not in effects])
        finally:
            stop.set()
            result("no crash", [] if subprocess.run(["tests/support/cluster.sh", "stop", cluster], check=False).returncode == 0 else ["see above"])
    sys.exit(failed)


main()
