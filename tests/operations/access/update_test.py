"""An update from 1.11 moves the access of the two groups to the members of this database."""

from __future__ import annotations

import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import wait_until
from shops import Server, Shop, request, run

both_installations = pytest.mark.parametrize("installation", ["extension", "portable"])
OWN_KEYS = "principal_id = nullif(current_setting('app.principal', true), '')::uuid"


def old_shop(server: Server, installation: str = "extension", name: str = "shop") -> Shop:
    shop = server.shop(name)
    shop.install_release(installation)
    shop.sql(f"GRANT idempotency_app TO {shop.app}")
    return shop


def update(shop: Shop, installation: str = "extension", first: str = "", status: int = 0) -> str:
    """Updates without migrate, and without a call of idempotency_install."""
    script = "ALTER EXTENSION pg_idempotency UPDATE"
    if installation == "portable":
        script = run("migrations/migrate", "script").stdout
    return shop.psql(f"{first};\n{script}", status=status)


def leave_a_trace(shop: Shop, role: str) -> None:
    shop.sql(f"CREATE TABLE IF NOT EXISTS orders (); GRANT INSERT ON orders TO {role}")


@pytest.mark.parametrize(
    "installation, version", [("portable", "1.11"), ("portable", "2.0"), ("extension", "2.0")]
)
def test_service_loses_no_request_during_the_update(
    server: Server, installation: str, version: str
) -> None:
    """The extension does not serve the functions of 1.11."""
    if version == "1.11":
        shop = old_shop(server, installation)
    else:
        shop = server.shop()
        shop.install_release(installation, version=version)
        shop.grant(shop.app)
    is_done = threading.Event()
    outcomes: list[str] = []

    def serve() -> None:
        with shop.connect(shop.app) as session:
            while not is_done.is_set():
                outcomes.append(request(session, uuid.uuid4().hex, "a"))

    with ThreadPoolExecutor() as threads:
        services = [threads.submit(serve) for _ in range(3)]

        def await_more_requests() -> None:
            count = len(outcomes) + 20
            wait_until(
                lambda: len(outcomes) > count or any(one.done() for one in services),
                "more requests are served",
            )

        try:
            await_more_requests()
            update(shop, installation)
            await_more_requests()
        finally:
            is_done.set()
    for service in services:
        service.result()
    assert set(outcomes) == {"commit"} and shop.of_superusers() == []


@both_installations
def test_members_keep_exactly_what_their_groups_had(server: Server, installation: str) -> None:
    shop = old_shop(server, installation)
    shop.sql("""CREATE ROLE cleaner LOGIN IN ROLE idempotency_worker;
        CREATE ROLE tenants IN ROLE idempotency_app;
        CREATE ROLE tenant LOGIN IN ROLE tenants;
        REVOKE EXECUTE ON FUNCTION idempotency_resolve FROM idempotency_app;
        REVOKE SELECT ON idempotency_keys FROM idempotency_worker;
        GRANT SELECT (expires_at) ON idempotency_keys TO idempotency_worker""")

    update(shop, installation)

    restored = server.shop("restored")
    restored.psql(run("pg_dump", shop.conninfo()).stdout)
    assert restored.state() == shop.state()
    shop.sql("DROP OWNED BY idempotency_app, idempotency_worker")
    assert shop.serves(shop.app) and shop.serves("tenant") and shop.serves(shop.owner)
    assert shop.may("cleaner", "CALL idempotency_cleanup()") and not shop.reads("cleaner")
    assert shop.may("cleaner", "SELECT expires_at FROM idempotency_keys")
    may_resolve = "SELECT has_function_privilege('idempotency_resolve'::regproc, 'EXECUTE')"
    assert not shop.value(may_resolve, shop.app)


@both_installations
def test_each_database_of_a_server_keeps_only_its_own_service(
    server: Server, installation: str
) -> None:
    shop, wiki = old_shop(server, installation), old_shop(server, installation, "wiki")
    for one, other in (shop, wiki), (wiki, shop):
        leave_a_trace(one, one.app)
        assert one.reads(other.app)

    # The service of the first database is doubtful in the last one too.
    for one, other in (shop, wiki), (wiki, shop):
        before = one.state()
        assert f"of this database: {other.app}\n" in update(one, installation, status=3)
        assert one.state() == before
        update(one, installation, "SET idempotency_migrate.keep = '{}'")
        assert one.serves(one.app) and not one.reads(other.app)


def test_member_that_cannot_connect_is_left_out_without_a_question(server: Server) -> None:
    shop, wiki = old_shop(server), old_shop(server, name="wiki")
    shop.sql(
        f"REVOKE CONNECT ON DATABASE shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO {shop.app}"
    )
    assert f"gave the access of idempotency_app to {shop.app}\n" in update(shop)
    shop.sql("GRANT CONNECT ON DATABASE shop TO PUBLIC")
    assert shop.serves(shop.app) and not shop.reads(wiki.app)


def test_setup_keeps_the_named_service_and_says_who_is_left_out(server: Server) -> None:
    shop, wiki = old_shop(server), old_shop(server, name="wiki")
    assert "cannot tell" in shop.migrate("setup", "--no-job", status=1)
    said = shop.migrate("setup", "--no-job", "--service", shop.app)
    assert f"no access to the keys any more: {wiki.app}\n" in said
    assert shop.serves(shop.app) and not shop.reads(wiki.app)


@both_installations
def test_each_way_to_update_says_who_is_kept(server: Server, installation: str) -> None:
    shop = old_shop(server, installation)
    kept = f"gave the access of idempotency_app to {shop.app}\n"
    copy = server.shop("copy", template=shop.name)
    for one in shop, copy:
        leave_a_trace(one, shop.app)
    assert kept in update(shop, installation)
    assert kept in copy.migrate("setup", "--no-job")


@pytest.mark.parametrize("relation", ["ROLE", "IN ROLE"])
def test_relative_speaks_for_a_member_that_is_used_nowhere_else(
    server: Server, relation: str
) -> None:
    shop, wiki = old_shop(server), old_shop(server, name="wiki")
    shop.sql(f"CREATE ROLE staff {relation} {shop.app}, {wiki.app}")
    leave_a_trace(shop, "staff")
    leave_a_trace(wiki, wiki.app)
    assert f"of this database: {wiki.app}\n" in update(shop, status=3)


def test_privilege_on_the_jobs_of_all_databases_is_no_trace(server: Server) -> None:
    shop, wiki = old_shop(server), old_shop(server, name="wiki")
    leave_a_trace(shop, shop.app)
    shop.sql(
        f"CREATE SCHEMA cron; CREATE TABLE cron.job (); GRANT SELECT ON cron.job TO {wiki.app}"
    )
    shop.sql(f"GRANT USAGE ON SCHEMA cron TO {wiki.app}")
    assert f"of this database: {wiki.app}\n" in update(shop, status=3)


def test_naming_one_service_drops_no_member_that_is_beyond_doubt(server: Server) -> None:
    shop = old_shop(server)
    shop.sql("CREATE ROLE second LOGIN IN ROLE idempotency_app")
    shop.migrate("setup", "--no-job", "--service", shop.app)
    assert shop.serves("second")


def test_member_that_switches_to_the_group_is_asked_about(server: Server) -> None:
    shop = old_shop(server)
    shop.sql("CREATE ROLE switcher LOGIN NOINHERIT IN ROLE idempotency_app")
    leave_a_trace(shop, "switcher")
    assert "of this database: switcher\n" in update(shop, status=3)
    update(shop, first="SET idempotency_migrate.keep = '{switcher}'")
    assert shop.serves("switcher")


def test_too_many_members_need_a_group_of_the_user(server: Server) -> None:
    shop = old_shop(server)
    shop.sql("CREATE ROLE tenants")
    create = "CREATE ROLE tenant_{} LOGIN IN ROLE idempotency_app, tenants;"
    shop.sql("".join(map(create.format, range(1000))))
    assert "1001 roles use the keys" in update(shop, status=3)
    update(shop, first="SET idempotency_migrate.keep = '{tenants}'")
    assert shop.serves("tenant_7") and shop.serves(shop.app)


@both_installations
def test_policies_follow_the_members(server: Server, installation: str) -> None:
    shop = old_shop(server, installation)
    shop.sql(f"""CREATE ROLE cleaner LOGIN IN ROLE idempotency_worker;
        ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY own_keys ON idempotency_keys TO idempotency_app USING ({OWN_KEYS});
        CREATE POLICY all_keys ON idempotency_keys FOR SELECT TO idempotency_worker USING (true)""")

    update(shop, installation)

    policies = shop.sql("SELECT policyname, roles::text FROM pg_policies ORDER BY 1")
    assert policies == [("all_keys", "{cleaner}"), ("own_keys", "{shop_app}")]
    shop.sql("CREATE ROLE later LOGIN")
    shop.grant("later")
    assert shop.serves(shop.app) and shop.serves("later")
    assert shop.value("SELECT count(*) FROM idempotency_keys", "later") == 0
    shop.sql("CREATE ROLE analyst LOGIN IN ROLE pg_read_all_data")
    with shop.connect("analyst") as analyst:
        analyst.execute("SELECT set_config('app.principal', id::text, false) FROM principals")
        assert not analyst.execute("TABLE idempotency_keys").fetchall()
    shop.sql("UPDATE idempotency_keys SET expires_at = '2020-01-01'")
    shop.sql("CALL idempotency_cleanup()", "cleaner")
    assert shop.value("SELECT count(*) FROM idempotency_keys") == 0


def test_owner_on_a_managed_server_updates_for_its_members(server: Server) -> None:
    shop = server.shop()
    shop.sql(f"CREATE ROLE idempotency_app ROLE {shop.app}; CREATE ROLE idempotency_worker")
    shop.install_release("portable", shop.owner)
    shop.migrate("up", user=shop.owner)
    shop.sql("CREATE ROLE later LOGIN IN ROLE idempotency_app")
    assert shop.serves(shop.app) and not shop.reads("later")


def test_extension_leaves_the_tables_of_an_ordinary_owner_alone(server: Server) -> None:
    shop = old_shop(server)
    for table in "idempotency_keys", "principals":
        shop.sql(f"ALTER TABLE {table} OWNER TO {shop.owner}")
    update(shop)
    owners = "SELECT tablename, tableowner FROM pg_tables WHERE schemaname = 'public' ORDER BY 1"
    assert shop.sql(owners) == [
        ("idempotency_keys", shop.owner),
        ("idempotency_settings", "idempotency_owner"),
        ("principals", shop.owner),
    ]
    assert shop.serves(shop.app) and shop.dumps(shop.owner)


def test_groups_can_be_dropped_after_the_update(server: Server) -> None:
    shop = server.shop()
    shop.sql("CREATE SCHEMA idempotency")
    script = run("tests/support/release.sh", "extension", "1.11").stdout
    shop.psql(f"SET search_path = idempotency; {script}")
    shop.sql(f"GRANT idempotency_app TO {shop.app}")
    update(shop)
    shop.sql("DROP ROLE idempotency_app, idempotency_worker")
    assert shop.serves(shop.app)
