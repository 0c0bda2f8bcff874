"""Everything works in a database that hides the catalog pg_extension."""

from __future__ import annotations

import pytest
from shops import Server, Shop

HIDE = "REVOKE SELECT ON pg_extension FROM PUBLIC"
NO_CASE = "gen_random_uuid(), gen_random_uuid(), now()"
OF_A_SERVICE = [
    "SELECT idempotency_version()",
    "SELECT idempotency_check_statement()",
    "SELECT idempotency_lookup('ann', 'a')",
]
OF_THE_OWNER = [
    "SELECT idempotency_configure('key_ttl', '2 days')",
    "SELECT idempotency_erase('ann')",
    "SELECT idempotency_stats()",
    "SELECT idempotency_open_cases()",
    "SELECT idempotency_unknown_outcomes()",
    "SELECT idempotency_unfinished_requests()",
    "SELECT idempotency_unfinished_stats()",
    "SELECT idempotency_stored_secrets()",
    "SELECT idempotency_remove_secrets('a')",
    "SELECT idempotency_prolong_cases('1 day')",
    "SELECT idempotency_release(gen_random_uuid(), gen_random_uuid())",
    f"SELECT idempotency_release_case({NO_CASE})",
    f"SELECT idempotency_resolve_case({NO_CASE}, 204)",
    f"SELECT idempotency_reopen_case({NO_CASE})",
    "CALL idempotency_cleanup()",
]


def hardened(server: Server, installation: str) -> Shop:
    shop = server.shop()
    shop.sql(HIDE)
    shop.migrate(installation, "--schema=idempotency")
    shop.grant(shop.app)
    return shop


@pytest.mark.parametrize("installation", ["extension", "portable"])
def test_services_and_operators_work(server: Server, installation: str) -> None:
    shop = hardened(server, installation)
    assert shop.serves(shop.app)
    for statement in OF_A_SERVICE:
        shop.sql(statement, shop.app)
    for statement in OF_THE_OWNER:
        shop.sql(statement, shop.owner)
    schedule = "SELECT idempotency.idempotency_schedule_cleanup()"
    assert "pg_cron is not installed" in shop.psql(schedule, shop.owner, status=3)


def test_owner_installs_updates_grants_and_removes(server: Server) -> None:
    shop = server.shop()
    shop.install_release("portable", shop.owner, "2.0")
    shop.sql(HIDE)
    for _ in "update", "new installation":
        shop.migrate("setup", "--no-job", "--service", shop.app, user=shop.owner)
        assert shop.serves(shop.app)
        shop.migrate("remove", "--drop-keys", user=shop.owner)


def test_extension_finds_its_renamed_schema_and_not_an_imitation(server: Server) -> None:
    shop = hardened(server, "extension")
    shop.sql("ALTER SCHEMA idempotency RENAME TO renamed")
    imitation = """CREATE SCHEMA idempotency;
        CREATE TABLE idempotency.idempotency_keys ();
        CREATE FUNCTION idempotency.idempotency_open() RETURNS integer RETURN 1"""
    shop.sql(imitation, shop.owner)
    statement = shop.value("SELECT renamed.idempotency_check_statement()", shop.app)
    assert statement.startswith("CALL renamed.")
    assert shop.value("SELECT renamed.idempotency_own_principals()::text") == "renamed.principals"


def test_sql_only_functions_ignore_an_extension_in_another_schema(server: Server) -> None:
    shop = hardened(server, "portable")
    shop.sql("CREATE SCHEMA other; CREATE EXTENSION pg_idempotency SCHEMA other")
    assert shop.value("SELECT idempotency_check_statement()").startswith("CALL idempotency.")
