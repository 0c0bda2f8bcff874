"""Shows that the setting bookkeeping_tables never costs a mark.

A generated transaction mixes ways to write to listed and to other tables. If anything but a listed
table has changed after its commit, it has to have the mark. If it only kept the books, it must not.
Usage, with libpq's variables: random_bookkeeping.py [TRANSACTIONS [SEED]]
"""

import json
import random
import subprocess
import sys
import uuid

import psycopg

Connection = psycopg.Connection[tuple[object, ...]]

LISTED = "audit, public.counters, events, notes, missing"
SCHEMA = """
CREATE TABLE sales (id serial PRIMARY KEY, n integer);
CREATE TABLE audit (id serial PRIMARY KEY, line text, sale integer REFERENCES sales);
CREATE TABLE counters (name text PRIMARY KEY, n integer);
CREATE TABLE of_counter (name text REFERENCES counters ON DELETE CASCADE);
CREATE TABLE events (n integer) PARTITION BY RANGE (n);
CREATE TABLE early PARTITION OF events DEFAULT PARTITION BY RANGE (n);
CREATE TABLE earliest PARTITION OF early DEFAULT;
CREATE TABLE notes (n integer);
CREATE TABLE heir () INHERITS (notes);
CREATE SCHEMA other;
CREATE TABLE other.audit (line text);
CREATE VIEW audit_view AS SELECT line FROM audit;
CREATE VIEW sales_view AS SELECT n FROM sales;
CREATE MATERIALIZED VIEW total AS SELECT random() AS n;
CREATE FUNCTION sell() RETURNS trigger LANGUAGE plpgsql
  AS 'BEGIN INSERT INTO sales DEFAULT VALUES; RETURN NULL; END';
CREATE TRIGGER at_once AFTER INSERT ON audit
  FOR EACH ROW WHEN (NEW.line = 'trigger') EXECUTE FUNCTION sell();
CREATE CONSTRAINT TRIGGER later AFTER INSERT ON audit INITIALLY DEFERRED
  FOR EACH ROW WHEN (NEW.line = 'deferred') EXECUTE FUNCTION sell();
CREATE FUNCTION sell_and_catch() RETURNS void LANGUAGE plpgsql
  AS 'BEGIN INSERT INTO sales DEFAULT VALUES; EXCEPTION WHEN OTHERS THEN NULL; END';
CREATE TEMPORARY TABLE scratch (n integer);
INSERT INTO sales DEFAULT VALUES;
INSERT INTO heir VALUES (0);
SELECT lo_create(4711)"""
BOOKKEEPING = [
    "INSERT INTO audit (line) VALUES ('a')",
    "INSERT INTO audit (line, sale) VALUES ('with a foreign key', 1)",
    "INSERT INTO audit (line) SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n",
    "INSERT INTO audit_view VALUES ('through a view')",
    "INSERT INTO counters VALUES ('all', 1) ON CONFLICT (name) DO UPDATE SET n = counters.n + 1",
    "INSERT INTO events VALUES (1)",
    "INSERT INTO earliest VALUES (1)",
]
READS = [
    "SELECT count(*) FROM sales",
    "SELECT FROM sales FOR UPDATE",
    "SELECT pg_advisory_xact_lock(1)",
]
WRITES = [
    "INSERT INTO sales DEFAULT VALUES",
    "UPDATE sales SET n = coalesce(n, 0) + 1 WHERE id = 1",
    "MERGE INTO sales USING (SELECT) AS one ON false WHEN NOT MATCHED THEN INSERT DEFAULT VALUES",
    "WITH sale AS (INSERT INTO sales DEFAULT VALUES) INSERT INTO audit (line) VALUES ('a')",
    "INSERT INTO sales_view VALUES (1)",
    "INSERT INTO audit (line) VALUES ('trigger')",
    "INSERT INTO audit (line) VALUES ('deferred')",
    "SELECT sell_and_catch()",
    "DELETE FROM counters WHERE name = 'referenced'",
    "UPDATE notes SET n = n + 1",
    "INSERT INTO other.audit VALUES ('namesake')",
    "INSERT INTO scratch VALUES (1)",
    "TRUNCATE other.audit",
    "REFRESH MATERIALIZED VIEW total",
    "SELECT lo_put(4711, 0, uuid_send(gen_random_uuid()))",
    "SELECT lo_create(0)",
    "GRANT SELECT ON audit TO PUBLIC",
    "REVOKE SELECT ON audit FROM PUBLIC",
    "COMMENT ON TABLE audit IS '{unique}'",
    "CREATE SCHEMA s_{unique}",
]
PREPARE = """
INSERT INTO counters VALUES ('referenced', 0) ON CONFLICT DO NOTHING;
INSERT INTO of_counter VALUES ('referenced');
SELECT pg_stat_force_next_flush()"""
UNLISTED = "sales of_counter heir other.audit scratch total pg_largeobject".split()
UNLISTED += "pg_largeobject_metadata pg_namespace".split()
STATE = f"""
SELECT {", ".join(f"ARRAY(SELECT t::text FROM {table} AS t ORDER BY 1)" for table in UNLISTED)},
  relacl::text, obj_description(oid, 'pg_class')
FROM pg_class WHERE oid = 'audit'::regclass"""
MARK = """
SELECT ours.idempotency_mark(
  (claim ->> 'principal_id')::uuid, (claim ->> 'key')::uuid, (claim ->> 'attempt')::uuid)
FROM CAST(%s AS json) AS claim"""


def statements_of(chance: random.Random, depth: int = 0) -> tuple[list[str], set[str]]:
    """Returns statements, and the kinds of those that no rollback undoes."""
    statements: list[str] = []
    kinds: set[str] = set()
    for _ in range(chance.randint(1, 4)):
        kind = chance.choice(["bookkeeping"] * 5 + ["read", "write"] + ["savepoint"] * (2 - depth))
        if kind == "savepoint":
            inner, inner_kinds = statements_of(chance, depth + 1)
            is_undone = chance.random() < 0.5
            statements += ["SAVEPOINT s", *inner, *["ROLLBACK TO s"] * is_undone, "RELEASE s"]
            kinds |= {f"undone {kind}" for kind in inner_kinds} if is_undone else inner_kinds
        else:
            choices = {"bookkeeping": BOOKKEEPING, "read": READS, "write": WRITES}[kind]
            statements.append(chance.choice(choices).format(unique=chance.getrandbits(64)))
            kinds.add(kind)
    return statements, kinds


def claim_a_key(connection: Connection) -> object:
    request = {"user": "7", "action": "test", "fingerprint": "0" * 64, "key_format": "uuid"}
    request |= {"key": str(uuid.uuid4()), "attempt": str(uuid.uuid4())}
    query = "SELECT claim::text FROM ours.idempotency_open(%s)"
    claim = None
    while claim is None:  # the first call only adds the principal
        [(claim,)] = connection.execute(query, [json.dumps(request)]).fetchall()
    return claim


def commit_with_mark(connection: Connection, statements: list[str]) -> tuple[bool, bool]:
    """Returns whether the transaction has marked, and whether it has changed what is not listed."""
    claim = claim_a_key(connection)
    connection.execute(PREPARE)
    before = connection.execute(STATE.encode()).fetchall()
    for statement in "BEGIN", *statements, "SET CONSTRAINTS ALL IMMEDIATE":
        connection.execute(statement.encode(), prepare=False)
    [(has_marked,)] = connection.execute(MARK, [claim]).fetchall()
    connection.execute("COMMIT")
    return bool(has_marked), connection.execute(STATE.encode()).fetchall() != before


def faults(installation: str, programs: list[tuple[list[str], set[str]]]) -> int:
    database = f"bookkeeping_{installation}"
    subprocess.run(["createdb", database], check=True)
    command = ["migrations/migrate", installation, f"dbname={database}", "--schema", "ours"]
    subprocess.run(command, check=True, capture_output=True)
    with psycopg.connect(dbname=database, autocommit=True) as connection:
        connection.execute("SELECT ours.idempotency_configure('bookkeeping_tables', %s)", [LISTED])
    count = 0
    with psycopg.connect(dbname=database, autocommit=True) as connection:
        connection.execute(SCHEMA)
        for statements, kinds in programs:
            has_marked, has_changed = commit_with_mark(connection, statements)
            has_write = any(kind.endswith("write") for kind in kinds)
            has_only_kept_the_books = "bookkeeping" in kinds and not has_write
            if (has_changed and not has_marked) or (has_only_kept_the_books and has_marked):
                count += 1
                print(f"{installation}: marked is {has_marked} after", *statements, sep="\n  ")
    return count


def main(count: str = "300", seed: str = "1") -> None:
    chance = random.Random(int(seed))
    programs = [([BOOKKEEPING[0], write.format(unique=0)], {"write"}) for write in WRITES]
    programs += [statements_of(chance) for _ in range(int(count))]
    sys.exit(faults("extension", programs) + faults("portable", programs) > 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
