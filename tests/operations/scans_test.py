"""A request reads only its own rows of the table of keys, whatever the planner once knew about it.

PostgreSQL keeps a plan until the next ANALYZE. So each test lets a session plan its statements
while the table is empty or small, and then counts what they read after the table has grown.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator

import psycopg
import pytest
from database_test import Session, run, value
from harness import running_cluster

PRINCIPAL = "'00000000-0000-7000-8000-000000000001'"
HTML = """'{"headers": {"Content-Type": "text/html"}}'"""
FORM = "jsonb_build_object('form_keys', ARRAY[key(#)], 'by_script', true)"
# Together these run each statement that a request or an operator can run on one key. Each # is a
# new key, and the functions are those of tests/regress/helpers.sql.
REQUESTS = {
    "complete": "SELECT start(#), finish(#), start(#), start(#, 'other')",
    "final error": "SELECT refuse(#, 400), refuse(#, 400)",
    "expired": "SELECT start(#, at => now() - '2 days'::interval), finish(#); SELECT expire(#);"
    " SELECT start(#), finish(#)",
    "late retry": "SET LOCAL idempotency.refuse_late_retries = on; SELECT open(#);"
    " SET LOCAL idempotency.refuse_late_retries = off",
    "find": f"SELECT idempotency_find_request({PRINCIPAL}, key(#)::text)",
    "one transaction": "SELECT open(#), close_with(201), open(#)",
    "stored error": "SELECT open(#), close_with(404)",
    "page": f"""SELECT open(#), close({HTML}::jsonb || '{{"status": 200}}', '<p>')""",
    "cookies": """SELECT open(#), close('{"status": 201, "cookies": ["a=b"]}', '1')""",
    "steps": """SELECT open(#, '{"step": "a"}'), close_with(200), open(#, '{"step": "b"}'),"""
    " close_with(200), open(#), close_with(201)",
    "own commits": "SELECT attempt(#, 1), attempt(#, 2), mark(#, 1), mark(#, 1),"
    " end_attempt(1, 201), end_attempt(1, 201)",
    "failed attempt": "SELECT attempt(#, 1), end_attempt(1, 500), attempt(#, 2),"
    " try('SELECT mark(#, 1)'), end_attempt(2, 500), mark(#, 2), attempt(#, 3),"
    f" idempotency_release({PRINCIPAL}, key(#))",
    "lookup": "SELECT start(#), finish(#);"
    f" SELECT idempotency_lookup({PRINCIPAL}, key(#)::text)",
    "lookup in vain": f"SELECT idempotency_lookup({PRINCIPAL}, 'ticket-#'),"
    " idempotency_lookup('cart', 'ticket-#', guest => true)",
    "resolve": "SELECT attempt(#, 1), mark(#, 1), end_attempt(1, 500),"
    f" idempotency_resolve({PRINCIPAL}, key(#), 200), end_attempt(1, 500), attempt(#, 2)",
    "temporary status": "SELECT attempt(#, 1), end_attempt(1, 429), end_attempt(1, 429)",
    "lost mark": """SELECT attempt(#, 1), end_attempt(1, 201, '{"marked": true}')""",
    "draft": f"SELECT attempt(#, 1, {FORM}), mark(#, 1), end_attempt(1, 200),"
    f" attempt(#, 2, {FORM}, 'other'), end_attempt(2, 422)",
}
EXPIRE = """CREATE FUNCTION expire(n integer) RETURNS void LANGUAGE sql SET enable_seqscan = off AS
    $$UPDATE idempotency_keys SET expires_at = now() - interval '1 day'
      WHERE (principal_id, key) = ('00000000-0000-7000-8000-000000000001', key(n))$$"""
# Rows from scans of the table, and entries from scans of its indexes.
ROWS_READ = """
    SELECT sum(pg_stat_get_xact_tuples_returned(relation))
    FROM (SELECT indexrelid FROM pg_index WHERE indrelid = 'idempotency_keys'::regclass
          UNION SELECT 'idempotency_keys'::regclass) AS relations (relation)"""
RUNS_UNTIL_A_PLAN_IS_KEPT = 7


@pytest.fixture(scope="module", params=["extension", "without shortcut", "portable"])
def conninfo(request: pytest.FixtureRequest) -> Iterator[str]:
    with running_cluster("autovacuum=off") as cluster:
        server = cluster.conninfo
        run("migrations/migrate", "portable" if request.param == "portable" else "up", server)
        if request.param == "without shortcut":
            module = run("tests/support/module.sh", "tests/support/audit_hook.cpp", cluster.folder)
            server += f" options=-csession_preload_libraries={module.decode().strip()}"
        run("psql", "-Xq", server, "--file", "tests/regress/helpers.sql", "--command", EXPIRE)
        yield server


def rows_read_by_each_request(session: Session) -> dict[str, int]:
    """The requests are rolled back, so that the table stays as it is."""
    counts = {}
    for name, statements in REQUESTS.items():
        with session.transaction(force_rollback=True):
            before = value(session, ROWS_READ)
            session.execute(statements.replace("#", str(uuid.uuid4().int % 10**9)))
            session.execute("SET CONSTRAINTS ALL IMMEDIATE")
            counts[name] = int(value(session, ROWS_READ) - before)
    return counts


@pytest.mark.parametrize("isolation", ["read committed", "serializable"])
@pytest.mark.parametrize("analyzed_keys", [0, 60])
def test_reads_do_not_grow_with_the_table(
    conninfo: str, analyzed_keys: int, isolation: str
) -> None:
    with psycopg.connect(conninfo, autocommit=True) as session:
        session.execute(f"SET default_transaction_isolation = '{isolation}'")
        session.execute("TRUNCATE idempotency_keys")
        session.execute(f"SELECT add_keys({analyzed_keys}, '1 hour')")
        session.execute("VACUUM ANALYZE idempotency_keys")
        for _ in range(RUNS_UNTIL_A_PLAN_IS_KEPT):
            rows_read_by_each_request(session)

        for more_keys in 4_000, 36_000:
            # Half of the keys have expired, so that a search by expires_at would read many.
            half = more_keys // 2
            session.execute(f"SELECT add_keys({half}, '1 hour'), add_keys({half}, '-1 hour')")
            counts = rows_read_by_each_request(session)
            print(f"{more_keys} more keys: {counts}")
            assert {name: count for name, count in counts.items() if count > 100} == {}
