"""The cleanup runs no trigger as a superuser, and a superuser's partition does not stop it."""

from __future__ import annotations

import time

import psycopg
import pytest
from shops import Server, Shop

CLEANUP = "CALL idempotency_cleanup()"
CALLERS = "SELECT DISTINCT name FROM callers"
NOTE_CALLERS = """
    CREATE TABLE callers (name text);
    GRANT INSERT ON callers TO PUBLIC;
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.callers VALUES (CURRENT_USER); RETURN NULL; END';
    CREATE {kind} TRIGGER note AFTER DELETE ON idempotency_keys {timing}
    FOR EACH ROW EXECUTE FUNCTION note()"""
AT_ONCE = NOTE_CALLERS.format(kind="", timing="")
AT_COMMIT = NOTE_CALLERS.format(kind="CONSTRAINT", timing="INITIALLY DEFERRED")
DEFAULT_BY_HAND = """
    DROP TABLE idempotency_keys_default;
    CREATE TABLE idempotency_keys_default PARTITION OF idempotency_keys DEFAULT"""


def key(prefix: str) -> str:
    return f"'{prefix.ljust(32, '0')}'"


def partition(name: str, start: str, end: str) -> str:
    bounds = f"FROM ({key(start)}) TO ({key(end)})"
    return f"CREATE TABLE {name} PARTITION OF idempotency_keys FOR VALUES {bounds}"


def add_key(shop: Shop, prefix: str, expires_in: str = "-3 days") -> None:
    shop.sql(f"""INSERT INTO principals VALUES ({key("1")}) ON CONFLICT DO NOTHING;
        INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state,
          response_status, expires_at)
        VALUES ({key("1")}, {key(prefix)}, '{prefix}', '', 'completed', 204,
          now() + '{expires_in}')""")


def keys_left(shop: Shop) -> list[str]:
    return [prefix for (prefix,) in shop.sql("SELECT action FROM idempotency_keys ORDER BY key")]


@pytest.fixture
def partitioned(server: Server) -> Shop:
    """The database's owner has the keys, as after a switch from the SQL-only installation."""
    shop = server.shop()
    shop.migrate("portable", user=shop.owner)
    shop.migrate("extension")
    shop.migrate("up", "migrations/partitioned")
    shop.sql("DROP TABLE idempotency_keys_first")
    return shop


@pytest.mark.parametrize(
    "statement, prefix",
    [
        (partition("by_hand", "01", "011"), "01"),
        (partition("by_hand", "f0", "f1"), "f0"),
        (DEFAULT_BY_HAND, "f0"),
    ],
    ids=["past", "future", "default"],
)
def test_keys_in_a_superusers_partition_are_deleted_as_the_tables_owner(
    partitioned: Shop, statement: str, prefix: str
) -> None:
    shop = partitioned
    shop.sql(AT_ONCE, shop.owner)
    shop.sql(statement)
    add_key(shop, prefix)
    add_key(shop, f"{prefix}01", "1 day")
    # This live key has the same ctid in its partition as the expired one.
    shop.sql(partition("own", "e0", "e1"), shop.owner)
    add_key(shop, "e0", "1 day")
    add_key(shop, "e001")

    shop.sql(CLEANUP)

    assert keys_left(shop) == sorted([f"{prefix}01", "e0"])
    assert shop.sql(CALLERS) == [(shop.owner,)]


def test_superusers_partition_stays_while_those_of_the_owner_go(partitioned: Shop) -> None:
    shop = partitioned
    shop.sql(partition("by_hand", "01", "011"))
    shop.sql(partition("own", "011", "012"), shop.owner)
    for prefix in "01", "011":
        add_key(shop, prefix)
    shop.sql(CLEANUP)
    shop.sql("VACUUM by_hand")
    shop.sql(CLEANUP)
    assert keys_left(shop) == []
    assert shop.sql("SELECT to_regclass('by_hand'), to_regclass('own')") == [("by_hand", None)]


def test_partitions_are_added_beside_a_superusers_default_partition(partitioned: Shop) -> None:
    shop = partitioned
    shop.sql(DEFAULT_BY_HAND)
    soon = f"{int(time.time() + 600) * 1000:012x}"
    shop.sql(CLEANUP)
    add_key(shop, soon, "1 day")
    assert shop.sql("TABLE idempotency_keys_default") == []


def test_cleanup_of_a_superusers_partition_reads_no_other_partition(partitioned: Shop) -> None:
    """The other partitions hold many expired keys, which wait for their partition to be emptied."""
    shop = partitioned
    shop.sql(DEFAULT_BY_HAND)
    shop.sql(partition("own", "e0", "e1"), shop.owner)
    add_key(shop, "e0", "-1 hour")
    add_key(shop, "f0", "-1 hour")
    with shop.connect() as session:
        session.execute(CLEANUP)
        session.execute("SELECT pg_stat_force_next_flush()")
        fetched = (
            "SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_all_tables WHERE relname = 'own'"
        )
        assert session.execute(fetched).fetchall() == [(0,)]
    assert keys_left(shop) == ["e0"]


@pytest.mark.parametrize("installation", ["extension", "portable"])
def test_superusers_table_with_a_trigger_is_refused_until_it_has_a_safe_owner(
    server: Server, installation: str
) -> None:
    shop = server.shop()
    shop.migrate(installation)
    shop.sql("REASSIGN OWNED BY idempotency_owner TO postgres")
    add_key(shop, "01")
    shop.sql(CLEANUP)
    assert keys_left(shop) == []

    add_key(shop, "02")
    shop.sql(f"GRANT TRIGGER ON idempotency_keys TO {shop.owner}")
    shop.sql(AT_ONCE, shop.owner)
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="as a superuser") as refusal:
        shop.sql(CLEANUP, shop.owner)
    assert shop.sql(CALLERS) == []

    shop.sql(str(refusal.value.diag.message_hint).partition("run: ")[2])
    shop.sql(CLEANUP, shop.owner)
    assert shop.sql(CALLERS) == [("idempotency_owner",)]


def test_sql_only_cleanup_leaves_no_trigger_to_the_commit_of_its_caller(server: Server) -> None:
    shop = server.shop()
    shop.migrate("portable")
    add_key(shop, "01")
    shop.sql(f"GRANT TRIGGER ON idempotency_keys TO {shop.owner}")
    shop.sql(AT_COMMIT, shop.owner)
    shop.sql(CLEANUP)
    assert shop.sql(CALLERS) == [("idempotency_owner",)]
