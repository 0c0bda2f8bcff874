"""Partitions open the responses to nobody else, and keep the backups working."""

from __future__ import annotations

import pytest
from shops import Server, Shop

FOLDER = "migrations/partitioned"
READABLE = """
    SELECT bool_or(has_table_privilege(relid, 'SELECT')) FROM pg_partition_tree('idempotency_keys')
    WHERE isleaf"""


@pytest.fixture
def shop(server: Server) -> Shop:
    shop = server.shop()
    shop.migrate("up")
    shop.grant(shop.app)
    return shop


def add_partitions(shop: Shop) -> None:
    shop.psql("SET idempotency.partition_interval = '7d';\nCALL idempotency_cleanup()")
    assert shop.value("SELECT count(*) FROM pg_partition_tree('idempotency_keys') WHERE isleaf") > 2


def test_migration_and_its_rollback_keep_the_owner_and_the_grants(shop: Shop) -> None:
    shop.sql("""CREATE ROLE analyst LOGIN;
        CREATE ROLE backup LOGIN;
        GRANT SELECT ON ALL TABLES IN SCHEMA public TO backup;
        GRANT SELECT (action) ON idempotency_keys TO analyst;
        ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO analyst;
        ALTER DEFAULT PRIVILEGES FOR ROLE idempotency_owner GRANT ALL ON TABLES TO analyst""")
    before = shop.state()

    shop.migrate("up", FOLDER)
    add_partitions(shop)

    assert shop.of_superusers() == [] and shop.serves(shop.app)
    assert shop.dumps("backup") and shop.dumps(shop.owner)
    assert shop.may("analyst", "SELECT action FROM idempotency_keys")
    assert not shop.reads("analyst") and not shop.value(READABLE, "analyst")

    shop.migrate("down", FOLDER)
    assert shop.state() == before


def test_migration_and_its_rollback_keep_the_policies(shop: Shop) -> None:
    shop.sql("""ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own_keys ON idempotency_keys USING (EXISTS (
          SELECT WHERE principal_id = nullif(current_setting('app.principal', true), '')::uuid))""")
    query = "SELECT * FROM pg_policies WHERE tablename = 'idempotency_keys'"
    policies = shop.sql(query)
    for verb in "up", "down":
        shop.migrate(verb, FOLDER)
        assert shop.serves(shop.app) and shop.sql(query) == policies
        assert shop.value("SELECT count(*) FROM idempotency_keys", shop.app) == 0
        assert not shop.value(READABLE, shop.app)


@pytest.mark.parametrize(
    "change",
    [
        "REVOKE ALL ON idempotency_keys FROM shop_app",
        "ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY",
    ],
)
def test_cleanup_closes_the_partitions_when_the_table_is_closed(shop: Shop, change: str) -> None:
    shop.migrate("up", FOLDER)
    assert shop.value(READABLE, shop.app)
    shop.sql(change)
    shop.sql("CALL idempotency_cleanup()")
    assert not shop.value(READABLE, shop.app)
