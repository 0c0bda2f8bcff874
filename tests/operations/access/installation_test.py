"""Who owns a new installation, and who can use it."""

from __future__ import annotations

import re

import psycopg
import pytest
from shops import EXTENSION_WAYS, SQL_ONLY_WAYS, WAYS, Server, Way, run

both_installations = pytest.mark.parametrize("installation", ["extension", "portable"])
OPEN_DEFAULTS = """
    CREATE ROLE analyst LOGIN;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO analyst, PUBLIC;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON ROUTINES TO analyst"""
TRIGGER = """
    CREATE FUNCTION mine.tell() RETURNS trigger LANGUAGE plpgsql
    AS $$BEGIN RAISE 'runs as %', CURRENT_USER; END$$;
    CREATE TRIGGER tell BEFORE DELETE ON idempotency_keys
    FOR EACH ROW EXECUTE FUNCTION mine.tell()"""


@pytest.mark.parametrize("ways", [EXTENSION_WAYS, SQL_ONLY_WAYS], ids=["extension", "portable"])
def test_each_way_ends_in_the_same_state_whatever_the_default_privileges(
    server: Server, ways: dict[str, Way]
) -> None:
    server.sql("CREATE ROLE service")
    states = []
    for number, install in enumerate(ways.values()):
        shop = server.shop(f"shop_{number}")
        shop.app = "service"
        if number > 0:
            shop.sql("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC, service")
            shop.sql("ALTER DEFAULT PRIVILEGES GRANT ALL ON ROUTINES TO service")
        install(shop)
        shop.grant("service")
        # Every role may call these routines anyway.
        states.append([row for row in shop.state() if "- EXECUTE" not in row[2]])
    assert states == [states[0]] * len(ways)


@pytest.mark.parametrize("way", WAYS)
def test_only_named_roles_and_the_owner_of_the_database_have_access(
    server: Server, way: str
) -> None:
    shop, wiki = server.shop(), server.shop("wiki")
    shop.sql(OPEN_DEFAULTS)
    for one in shop, wiki:
        WAYS[way](one)
        one.grant(one.app)

    assert shop.of_superusers() == []
    assert all(shop.serves(role) and shop.dumps(role) for role in (shop.app, shop.owner))
    assert shop.may(shop.owner, "CALL idempotency_cleanup()")
    assert shop.may(shop.owner, "SELECT idempotency_configure('key_ttl', '2d')")
    assert not shop.may(shop.app, "SELECT idempotency_configure('key_ttl', '1s')")
    for stranger in wiki.app, wiki.owner, "analyst":
        assert not shop.reads(stranger)
        assert not shop.may(stranger, "SELECT idempotency_lookup('ann', 'a')")
        assert not shop.may(stranger, "CALL idempotency_cleanup()")
        assert not shop.may(stranger, "DELETE FROM principals")
        assert not shop.may(stranger, "DELETE FROM idempotency_settings")
    assert not server.sql("SELECT FROM pg_roles WHERE rolname ~ '^idempotency_(app|worker)$'")


@both_installations
def test_backup_role_is_told_its_grant(server: Server, installation: str) -> None:
    shop = server.shop()
    shop.sql("CREATE ROLE backup LOGIN; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO backup")
    said = shop.migrate(installation)
    assert "do not let backup read" in said and not shop.dumps("backup")
    shop.sql(re.findall("run: (.*)", said)[0].replace("ROLE", "backup"))
    assert shop.dumps("backup")


@both_installations
def test_trigger_of_a_service_gains_nothing_and_an_update_revokes_the_privilege(
    server: Server, installation: str
) -> None:
    shop = server.shop()
    shop.migrate(installation)
    shop.grant(shop.app)
    assert shop.serves(shop.app)
    shop.sql(f"GRANT ALL ON ALL TABLES IN SCHEMA public TO {shop.app}")
    shop.sql(f"CREATE SCHEMA mine AUTHORIZATION {shop.app}")
    shop.sql(TRIGGER, shop.app)
    shop.sql("UPDATE idempotency_keys SET expires_at = '2020-01-01'")

    for statement in "CALL idempotency_cleanup()", "DELETE FROM principals":
        with pytest.raises(psycopg.errors.RaiseException) as raised:
            shop.sql(statement)
        assert "runs as idempotency_owner" in str(raised.value)

    assert f"revoked TRIGGER on public.idempotency_keys from {shop.app}" in shop.migrate("up")
    assert not shop.value("SELECT has_table_privilege('principals', 'TRIGGER')", shop.app)
    assert shop.serves(shop.app)


@both_installations
def test_superuser_is_stopped_before_the_trigger_of_a_service_runs(
    server: Server, installation: str
) -> None:
    shop = server.shop()
    shop.migrate(installation)
    shop.sql(f"GRANT ALL ON ALL TABLES IN SCHEMA public TO {shop.app}")
    shop.sql(f"CREATE SCHEMA mine AUTHORIZATION {shop.app}")
    shop.sql(TRIGGER, shop.app)
    case = "gen_random_uuid(), gen_random_uuid()"
    calls = ["erase('ann')", "remove_secrets('a')", "prolong_cases('1d')", f"release({case})"]
    calls += [f"resolve({case}, 200)", f"reopen_case({case}, now())"]
    calls += ["configure('key_ttl', '2d')"] if installation == "portable" else []

    for call in calls:
        with pytest.raises(psycopg.Error, match=f"code of the role {shop.app} as a superuser"):
            shop.sql(f"SELECT idempotency_{call}")
    shop.sql("SELECT idempotency_erase('ann')", shop.owner)

    shop.sql("ALTER FUNCTION mine.tell SECURITY DEFINER")
    shop.sql("SELECT idempotency_erase('ann')")


@both_installations
def test_installer_leaves_revoked_what_the_operator_has_revoked(
    server: Server, installation: str
) -> None:
    shop = server.shop()
    shop.migrate(installation)
    shop.grant(shop.app)
    shop.sql("REVOKE ALL ON idempotency_keys FROM pg_database_owner")
    shop.migrate("up")
    assert not shop.reads(shop.owner)


@both_installations
def test_worker_cleans_up_and_handles_no_request(server: Server, installation: str) -> None:
    shop = server.shop()
    shop.migrate(installation, "--schema=idempotency")
    shop.grant(shop.app, "worker")
    for statement in "CALL idempotency_cleanup()", "SELECT idempotency_stats()":
        assert shop.may(shop.app, statement)
    assert shop.may(shop.app, "TABLE idempotency_waiting")
    assert not shop.serves(shop.app)


@both_installations
def test_grant_serves_a_database_that_denies_everything_to_public(
    server: Server, installation: str
) -> None:
    shop = server.shop()
    shop.migrate(installation, "--schema=idempotency")
    shop.sql("REVOKE ALL ON ALL ROUTINES IN SCHEMA idempotency FROM PUBLIC")
    shop.sql("REVOKE ALL ON SCHEMA idempotency FROM PUBLIC")
    shop.migrate("up")
    shop.grant(shop.app)
    assert shop.serves(shop.app)
    assert shop.may(shop.app, "SELECT idempotency_lookup('ann', gen_random_uuid()::text)")


@both_installations
def test_schema_can_be_closed_to_public_later(server: Server, installation: str) -> None:
    shop = server.shop()
    shop.migrate(installation, "--schema=idempotency")
    shop.grant(shop.app)
    shop.sql("REVOKE ALL ON SCHEMA idempotency FROM PUBLIC")
    assert shop.serves(shop.app) and shop.may(shop.owner, "CALL idempotency_cleanup()")


@pytest.mark.parametrize(
    "arguments, sqlstate",
    [
        ("NULL", "22023"),
        ("'shop_app', 'admin'", "22023"),
        ("'idempotency_app'", "22023"),
        ("'nobody'", "42704"),
    ],
)
def test_grant_refuses_bad_arguments(server: Server, arguments: str, sqlstate: str) -> None:
    shop = server.shop()
    shop.migrate("up")
    shop.sql("CREATE ROLE idempotency_app")
    with pytest.raises(psycopg.Error) as raised:
        shop.sql(f"SELECT idempotency_grant({arguments})")
    assert raised.value.sqlstate == sqlstate


def test_grant_fails_for_an_owner_who_cannot_pass_everything_on(server: Server) -> None:
    shop = server.shop()
    shop.sql("CREATE EXTENSION pg_idempotency")
    shop.sql("SELECT idempotency_install()", shop.owner)
    assert shop.serves(shop.owner)
    assert not shop.may(shop.owner, f"SELECT idempotency_grant('{shop.app}')")
    shop.grant(shop.app)
    assert shop.serves(shop.app)


def test_managed_server_needs_no_role_of_ours(server: Server) -> None:
    shop = server.shop()
    assert "WARNING" not in shop.migrate("portable", user=shop.owner)
    shop.grant(shop.app, user=shop.owner)
    assert shop.serves(shop.app)
    assert not shop.may(shop.app, f"SELECT idempotency_grant('{shop.app}', 'worker')")
    assert not server.sql("SELECT FROM pg_roles WHERE rolname ~ '^idempotency_'")


@pytest.mark.parametrize("option", ["LOGIN", "CREATEDB", "ROLE shop_app", "IN ROLE pg_monitor"])
def test_owner_role_with_another_purpose_is_refused(server: Server, option: str) -> None:
    shop = server.shop()
    shop.sql(f"CREATE ROLE idempotency_owner {option}")
    assert "idempotency_owner has another purpose" in shop.migrate("up", status=1)
    assert shop.state() == []


def test_only_the_functions_that_run_as_their_owner_are_handed_over(server: Server) -> None:
    shop = server.shop()
    shop.migrate("portable")
    query = """SELECT DISTINCT prosecdef, proowner::regrole::text
        FROM pg_proc WHERE proname ~ '^idempotency_' ORDER BY 1"""
    assert shop.sql(query) == [(False, "postgres"), (True, "idempotency_owner")]
    assert shop.migrate("up") == "nothing to do\n"


def test_superuser_refuses_to_update_the_installation_of_another_role(server: Server) -> None:
    shop = server.shop()
    shop.migrate("portable", user=shop.owner)
    hint = f"Connect as {shop.owner}"
    assert hint in shop.migrate("up", status=1)
    assert hint in shop.psql(run("migrations/migrate", "script").stdout, status=3)
    assert shop.migrate("up", user=shop.owner) == "nothing to do\n"


@pytest.mark.parametrize("list_of_objects", ["kept", "forged", "dropped"])
def test_superuser_calls_no_function_that_the_owner_of_the_schema_has_replaced(
    server: Server, list_of_objects: str
) -> None:
    shop = server.shop()
    shop.migrate("portable")
    forgery = """
        DROP FUNCTION idempotency_install();
        CREATE FUNCTION idempotency_install() RETURNS SETOF text LANGUAGE plpgsql
        AS $$BEGIN RAISE 'forged code runs'; END$$;"""
    if list_of_objects != "kept":
        forgery += "DROP FUNCTION idempotency_objects();"
    if list_of_objects == "forged":
        forgery += """CREATE FUNCTION idempotency_objects() RETURNS text LANGUAGE sql
            AS $$SELECT 'idempotency_version()'$$"""
    shop.sql(forgery, shop.owner)
    assert "forged code runs" not in shop.migrate("up", status=1)


@pytest.mark.parametrize("first, second", [("extension", "portable"), ("portable", "extension")])
def test_switch_keeps_services_and_workers(server: Server, first: str, second: str) -> None:
    shop = server.shop()
    shop.migrate(first)
    shop.sql("CREATE ROLE cleaner LOGIN")
    shop.grant(shop.app)
    shop.grant("cleaner", "worker")
    shop.sql(f"REVOKE EXECUTE ON FUNCTION idempotency_resolve FROM {shop.app}")

    shop.migrate(second)

    assert shop.serves(shop.app) and shop.may("cleaner", "CALL idempotency_cleanup()")
    may_resolve = "SELECT has_function_privilege('idempotency_resolve'::regproc, 'EXECUTE')"
    assert not shop.value(may_resolve, shop.app)
    assert shop.of_superusers() == []


def test_extension_that_is_created_again_serves_the_same_services(server: Server) -> None:
    shop = server.shop()
    shop.migrate("up")
    shop.grant(shop.app)
    shop.sql("DROP EXTENSION pg_idempotency; CREATE EXTENSION pg_idempotency")
    assert shop.serves(shop.app)
