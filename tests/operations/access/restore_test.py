"""Who can use a copy of a database, and a restored one."""

from __future__ import annotations

import pytest
from shops import Server, Shop, run

pytestmark = pytest.mark.parametrize("installation", ["extension", "portable"])
DROP_FORMER = "DROP OWNED BY former; DROP ROLE former"


def installed(server: Server, installation: str, name: str = "shop") -> Shop:
    shop = server.shop(name)
    shop.migrate(installation, "--schema=idempotency")
    shop.grant(shop.app)
    assert shop.serves(shop.app)
    return shop


def test_copy_and_restore_are_as_safe_as_the_original(server: Server, installation: str) -> None:
    shop, wiki = installed(server, installation), installed(server, installation, "wiki")
    restored = server.shop("restored")
    restored.psql(run("pg_dump", shop.conninfo()).stdout)
    for other in restored, server.shop("copied", template=shop.name):
        assert other.state() == shop.state()
        assert other.serves(shop.app) and other.dumps(other.owner)
        assert not other.reads(wiki.app) and not other.reads(shop.owner)


@pytest.mark.parametrize("options", ["--no-owner", "--no-acl", "--no-owner --no-acl"])
def test_installer_repairs_what_a_restore_has_left_out(
    server: Server, installation: str, options: str
) -> None:
    shop = installed(server, installation)
    restored = server.shop("restored")
    restored.psql(run("pg_dump", *options.split(), shop.conninfo()).stdout)

    restored.migrate("up")
    restored.grant(shop.app)

    assert restored.state() == shop.state()
    assert restored.value("SELECT has_schema_privilege('public', 'idempotency', 'USAGE')")


def test_restore_on_a_server_without_the_owner_role(server: Server, installation: str) -> None:
    dump = run("pg_dump", installed(server, installation).conninfo()).stdout
    server.empty()
    restored = server.shop()
    run("psql", "-Xq", restored.conninfo(), stdin=dump)  # it goes on after an error
    if installation == "portable":  # only the extension's script can create the role
        assert restored.of_superusers() != []
        restored.migrate("up")
    assert restored.of_superusers() == [] and restored.serves(restored.app)


def test_dump_of_1_11_serves_its_members(server: Server, installation: str) -> None:
    shop, restored = server.shop(), server.shop("restored")
    shop.install_release(installation)
    shop.sql(f"GRANT idempotency_app TO {shop.app}")
    restored.psql(run("pg_dump", shop.conninfo()).stdout)
    server.sql("DROP DATABASE shop")

    assert restored.serves(shop.app)
    restored.migrate("up")
    assert restored.serves(shop.app) and restored.of_superusers() == []


def shop_with_default_privileges(server: Server) -> Shop:
    shop = server.shop()
    shop.sql("CREATE ROLE former; ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO former")
    return shop


def assert_that_it_restores(shop: Shop) -> None:
    restored = shop.server.shop("restored")
    restored.psql(run("pg_dump", shop.conninfo()).stdout)
    assert restored.state() == shop.state() and restored.serves(shop.app)


def test_dump_restores_after_a_role_with_default_privileges_is_dropped(
    server: Server, installation: str
) -> None:
    shop = shop_with_default_privileges(server)
    shop.migrate(installation)
    shop.grant(shop.app)
    shop.sql(DROP_FORMER)
    assert_that_it_restores(shop)


@pytest.mark.parametrize("dropped", ["before", "after", "never"])
def test_dump_restores_after_an_update_of_2_0_with_default_privileges(
    server: Server, installation: str, dropped: str
) -> None:
    shop = shop_with_default_privileges(server)
    shop.install_release(installation, version="2.0")
    shop.grant(shop.app)
    shop.sql(f"""REVOKE ALL ON FUNCTION idempotency_configure FROM PUBLIC;
        GRANT EXECUTE ON FUNCTION idempotency_configure TO {shop.owner}""")
    if dropped == "before":
        shop.sql(DROP_FORMER)
    shop.migrate("up")
    if dropped == "after":
        shop.sql(DROP_FORMER)
    assert_that_it_restores(shop)
