"""What pg_stat_statements shows of a request, as docs/operating.md says."""

from __future__ import annotations

import uuid

from gate_test import in_one_transaction, with_own_commits
from harness import running_cluster
from sessions import Server

STATEMENTS = """SELECT DISTINCT split_part(query, ' ', 1) FROM pg_stat_statements
    WHERE NOT toplevel AND query ~ '^(INSERT INTO|UPDATE) public.idempotency_keys' ORDER BY 1"""
CALLS = "SELECT FROM pg_stat_statements WHERE toplevel AND query ~ 'FROM idempotency_open'"


def test_only_sql_shows_its_writes(audit_module: str) -> None:
    settings = "shared_preload_libraries=pg_stat_statements", "pg_stat_statements.track=all"
    with running_cluster(*settings) as cluster:
        with Server(cluster.folder, audit_module).new_database() as database:
            observer = database.connect("postgres")
            observer.rows("CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset()")
            for audited, expected in ((False, []), (True, [("INSERT",), ("UPDATE",)])):
                session = database.connect(audited=audited)
                in_one_transaction(session, uuid.uuid4())
                with_own_commits(session, uuid.uuid4())
                assert observer.rows(STATEMENTS) == expected
                assert observer.rows(CALLS)
