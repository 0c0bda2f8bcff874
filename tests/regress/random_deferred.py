"""Compares the statement of idempotency_check_statement with a real COMMIT.

A generated program runs once in transactions of its own, and once in the savepoints of a request
whose key is open. Each statement has to have the same result, and the same rows have to remain.
Usage, with libpq's variables: random_deferred.py [PROGRAMS [SEED]]
"""

import itertools
import random
import subprocess
import sys

import psycopg

Connection = psycopg.Connection[tuple[object, ...]]
Program = list[list[str]]  # the statements of each transaction

DEFERRED = "DEFERRABLE INITIALLY DEFERRED"
SCHEMA = """
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE child (id int CONSTRAINT of_parent REFERENCES parent {deferred});
CREATE TABLE namesake (id int CONSTRAINT shared_name REFERENCES parent {deferred});
CREATE TABLE other_namesake (id int CONSTRAINT shared_name REFERENCES parent);
CREATE TABLE seat (id int UNIQUE {mode});
CREATE TABLE eager (id int REFERENCES parent {mode});
CREATE TABLE split (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF split FOR VALUES FROM (0) TO (2);
CREATE TABLE high PARTITION OF split DEFAULT;
CREATE TABLE of_split (id int REFERENCES split {deferred});
CREATE TABLE copied (id int REFERENCES split {deferred});
CREATE TABLE original (id int);
CREATE FUNCTION copy() RETURNS trigger LANGUAGE plpgsql
  AS 'BEGIN INSERT INTO copied VALUES (NEW.id); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER copy AFTER INSERT ON original {deferred}
  FOR EACH ROW EXECUTE FUNCTION copy();
INSERT INTO parent VALUES (0), (1);
INSERT INTO split VALUES (0), (2);
GRANT ALL ON ALL TABLES IN SCHEMA public TO stranger;
"""
# With so many triggers, the check finds the written tables in another way.
PADDING = f"""
CREATE TABLE far (id int PRIMARY KEY);
CREATE TABLE farther ({", ".join(f"c{n} int REFERENCES far {DEFERRED}" for n in range(100))})"""
TABLES = "parent child namesake other_namesake seat eager split of_split copied original".split()
MODES = ["SET CONSTRAINTS of_parent IMMEDIATE", "SET CONSTRAINTS eager_id_fkey DEFERRED"]
NEW_PRINCIPAL = "INSERT INTO ours.principals VALUES (gen_random_uuid()) RETURNING id"
BEGIN_KEY = """
SELECT ours.idempotency_begin(%s, '01890ebf-d400-7b7c-8f89-000000000001', 'test', sha256(''))"""


def statement_of(chance: random.Random) -> str:
    table = chance.choice(TABLES + ["parent", "split"])
    one, other = chance.randrange(4), chance.randrange(4)
    return chance.choice(
        [
            *[f"INSERT INTO {table} VALUES ({one})"] * 8,
            *[f"UPDATE {table} SET id = {other} WHERE id = {one}"] * 3,
            *[f"DELETE FROM {table} WHERE id = {one}"] * 3,
            "SELECT 1",
            chance.choice(MODES),
        ]
    )


def program_of(chance: random.Random) -> Program:
    return [[statement_of(chance) for _ in range(chance.randint(1, 3))] for _ in range(8)]


def run(connection: Connection, statements: list[str]) -> int | None:
    """Returns the number of the statement that has failed."""
    for number, statement in enumerate(statements):
        try:
            connection.execute(statement.encode(), prepare=False)
        except psycopg.IntegrityError:
            return number
    return None


def rows(connection: Connection) -> list[tuple[object, ...]]:
    selects = (f"SELECT '{table}', id FROM {table}" for table in TABLES)
    return connection.execute(f"{' UNION ALL '.join(selects)} ORDER BY 1, 2".encode()).fetchall()


def with_commits(connection: Connection, program: Program) -> list[object]:
    results: list[object] = []
    for transaction in program:
        results.append(run(connection, ["BEGIN", *transaction, "COMMIT"]))
        connection.rollback()
    results.append(rows(connection))
    deletes = "".join(f"DELETE FROM {table};" for table in reversed(TABLES))
    inserts = "INSERT INTO parent VALUES (0), (1); INSERT INTO split VALUES (0), (2)"
    connection.execute((deletes + inserts).encode())
    return results


def with_checks(connection: Connection, program: Program, role: str) -> list[object]:
    query = "SELECT ours.idempotency_check_statement(false), ours.idempotency_check_statement(true)"
    checks = [str(check) for check in connection.execute(query).fetchall()[0]]
    connection.execute("BEGIN")
    connection.execute(BEGIN_KEY, connection.execute(NEW_PRINCIPAL).fetchall()[0])
    connection.execute(f"SET LOCAL ROLE {role}".encode())
    results: list[object] = []
    for transaction in program:
        check = checks[any(statement in MODES for statement in transaction)]
        failed = run(connection, ["SAVEPOINT own", *transaction, check])
        connection.execute("RELEASE own" if failed is None else "ROLLBACK TO own; RELEASE own")
        results.append(failed)
    results.append(rows(connection))
    connection.rollback()
    return results


def differences(installation: str, programs: list[Program]) -> int:
    database = f"deferred_{installation}"
    subprocess.run(["createdb", database], check=True)
    command = ["migrations/migrate", installation, f"dbname={database}", "--schema", "ours"]
    subprocess.run(command, check=True, capture_output=True)
    count = 0
    with psycopg.connect(dbname=database, autocommit=True) as connection:
        for mode, padding in itertools.product([DEFERRED, "DEFERRABLE"], ["", PADDING]):
            connection.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            connection.execute("GRANT USAGE ON SCHEMA public TO stranger")
            connection.execute((SCHEMA.format(deferred=DEFERRED, mode=mode) + padding).encode())
            connection.execute("VACUUM FULL pg_trigger")
            for number, program in enumerate(programs):
                role = "NONE" if number % 4 else "stranger"  # who may not use our schema
                expected = with_commits(connection, program)
                actual = with_checks(connection, program, role)
                if actual != expected:
                    count += 1
                    print(installation, mode, role, program, expected, actual, sep="\n  ")
    return count


def main(count: str = "25", seed: str = "1") -> None:
    chance = random.Random(int(seed))
    programs = [program_of(chance) for _ in range(int(count))]
    subprocess.run(["createuser", "stranger"], check=True)
    sys.exit(differences("extension", programs) + differences("portable", programs) > 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
