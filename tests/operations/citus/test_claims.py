"""A claim fails while a write on a worker could commit without its key, and its case stays."""

from __future__ import annotations

import psycopg
import pytest
from conftest import Database, succeeds

REQUEST = """
    BEGIN;
    INSERT INTO principals VALUES (idempotency_key('ann'));
    SELECT idempotency_begin(idempotency_key('ann'), gen_random_uuid(), 'order', sha256(''));
    ROLLBACK"""


def hint_of_refusal(database: Database) -> str:
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as refusal:
        database.sql(REQUEST)
    return str(refusal.value.diag.message_hint)


def test_a_claim_works_while_no_table_is_on_the_workers(undistributed: Database) -> None:
    undistributed.sql("CREATE TABLE notes (); SELECT citus_add_local_table_to_metadata('notes')")
    undistributed.sql(REQUEST)


@pytest.mark.parametrize(
    "placement", ["create_distributed_table('orders', 'shop')", "create_reference_table('orders')"]
)
def test_a_claim_fails_until_the_keys_are_distributed(database: Database, placement: str) -> None:
    database.add_citus()
    database.sql(f"CREATE TABLE orders (shop integer); SELECT {placement}")
    succeeds(database.migrate("up"))
    assert "migrations/migrate up CONNINFO migrations/citus" in hint_of_refusal(database)
    succeeds(database.migrate("up", "migrations/citus"))
    database.sql(REQUEST)


def test_an_sql_only_claim_fails_until_the_extension_replaces_it(database: Database) -> None:
    succeeds(database.migrate("portable"))
    database.add_citus()
    database.sql(REQUEST)
    database.distribute_orders()
    assert "migrations/migrate extension CONNINFO" in hint_of_refusal(database)
    succeeds(database.migrate("extension"))
    succeeds(database.migrate("up", "migrations/citus"))
    database.sql(REQUEST)


@pytest.mark.parametrize("owner", ["idempotency_owner", "postgres"])
def test_a_case_on_a_worker_stays(distributed: Database, owner: str) -> None:
    request = """jsonb_build_object('user', 'ann', 'key', '01890a5d-ac96-7b7c-8f89-37c3d0a6c001',
      'action', 'order', 'fingerprint', repeat('ab', 32), 'attempt', idempotency_key('first'))"""
    marked_first = f"""SELECT next FROM idempotency_open({request} || '{{"mark_first": true}}')"""
    never_expires = "SELECT expires_at = 'infinity' FROM idempotency_keys"
    distributed.sql("INSERT INTO principals VALUES (idempotency_key('user', 'ann'))")
    distributed.sql(f"SELECT idempotency_open({request})")
    distributed.sql(
        "SELECT idempotency_mark(idempotency_key('user', 'ann'),"
        " '01890a5d-ac96-7b7c-8f89-37c3d0a6c001', idempotency_key('first'), true)"
    )
    assert distributed.sql(never_expires)
    assert distributed.sql(marked_first) == "run"  # which takes the mark back, and claims again
    assert distributed.sql(never_expires)

    # Without the table of settings, the next installation is like the first update.
    distributed.sql(f"ALTER TABLE idempotency_keys OWNER TO {owner}")
    distributed.sql(
        """UPDATE idempotency_keys SET created_at = now() - interval '1h', expires_at = now();
        DROP TABLE idempotency_settings"""
    )
    succeeds(distributed.migrate("up"))
    assert distributed.sql(never_expires)
