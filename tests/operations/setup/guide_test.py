"""Follows docs/install.md and docs/operating.md in each installation, with the manual's service."""

from __future__ import annotations

import os
import socket
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest
from harness import wait_until
from manual import example
from psycopg.errors import InsufficientPrivilege
from setup_command import dump_with_backup_role, restore
from stock_server import BUILD, ROOT, SUPERUSER, Server, Shop, free_port


class Installation(NamedTuple):
    owner: str
    command: str
    schema: str = "idempotency"


def printed_by(command: str) -> str:
    """Installs the SQL that this command of migrate prints."""
    return f"migrations/migrate {command} --schema idempotency | psql -1 -v ON_ERROR_STOP=1 shop"


UP = "migrations/migrate up dbname=shop"
INSTALLATIONS = {
    "extension": Installation(SUPERUSER, example("setup-extension")),
    "sql-only": Installation("shop_owner", example("setup-sql-only")),
    "extension-public": Installation(SUPERUSER, UP, "public"),
    "sql-only-public": Installation(
        "shop_owner", "migrations/migrate portable dbname=shop", "public"
    ),
    "script": Installation("shop_owner", printed_by("script")),
    "template": Installation("shop_owner", printed_by("template")),
}
each_kind = pytest.mark.parametrize("way", ["extension", "sql-only"])
DOCTOR = example("production-doctor").strip() + " --skip cleanup_job"
HARDEN = "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC"


class Service(NamedTuple):
    """A service that is built and started as in docs/cpp.md."""

    folder: Path
    port: str

    def order(self, shop: Shop) -> str:
        """Starts the service, and sends the order of the manual. Returns "replay" or the status."""
        first, headers, curl, *_ = example("start-requests").replace("8080", self.port).splitlines()
        start = "exec env " + first.strip("$&")
        request = f"{headers[2:]}\n{curl[2:]}"
        variables = shop.environment(SUPERUSER)
        with subprocess.Popen(start, shell=True, cwd=self.folder, env=variables) as process:
            try:
                wait_until(lambda: process.poll() is not None or self.is_listening(), "it listens")
                assert process.poll() is None
                response = shop.shell(SUPERUSER, request + " --silent")
            finally:
                process.terminate()
        return "replay" if "Idempotent-Replay: true" in response else response.split()[1]

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(self.port))) == 0


def build(folder: Path, source: str) -> Service:
    """Compiles this main.cpp as the tutorial does."""
    port = free_port()
    subprocess.run(["cmake", "--install", BUILD, "--prefix", folder], check=True)
    (folder / "main.cpp").write_text(source.replace("8080", port))
    (folder / "CMakeLists.txt").write_text(example("start-cmake"))
    variables = os.environ | {"CMAKE_PREFIX_PATH": str(folder)}  # in place of /usr/local
    subprocess.run(example("start-compile"), shell=True, cwd=folder, env=variables, check=True)
    return Service(folder, port)


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Service:
    return build(tmp_path_factory.mktemp("service"), example("start-source"))


@pytest.fixture
def shop(server: Server, tmp_path: Path) -> Shop:
    return Shop(server, tmp_path)


def set_up(shop: Shop, way: str) -> str:
    """Returns the installing role."""
    owner, command, shop.schema = INSTALLATIONS[way]
    shop.create_database()
    shop.shell(owner, command)
    shop.psql(owner, example("access"))
    shop.create_operators()
    return owner


def assert_that_each_role_can_work(shop: Shop, service: Service) -> None:
    """The database has the order of the manual. Its key is gone afterwards."""
    assert service.order(shop) == "replay"
    assert shop.psql("shop_app", "SELECT count(*) FROM orders") == "1"
    assert shop.psql("monitor", example("production-open-cases")) == "0||"
    assert shop.psql("support", example("production-lookup")).startswith("not_found|")
    for label in ("own-commits-resolve", "own-commits-release"):
        assert shop.psql("on_call", example("settle-choose") + example(label)) == "f"

    shop.psql(
        "shop_app", "UPDATE idempotency.idempotency_keys SET expires_at = now() - interval '1 hour'"
    )
    shop.shell(SUPERUSER, example("production-crontab").split(maxsplit=5)[5])
    assert shop.psql("shop_app", "SELECT count(*) FROM idempotency.idempotency_keys") == "0"
    assert shop.shell(SUPERUSER, DOCTOR).startswith("ok:")


def test_readme_shows_the_lines_of_the_set_up() -> None:
    assert example("readme-install").endswith(example("setup-command"))
    assert example("readme-try") == example("setup-command-sql-only").replace("\n", " --no-job\n")


def test_user_of_the_readme_can_be_looked_up_and_erased(shop: Shop) -> None:
    set_up(shop, "extension")
    shop.psql(SUPERUSER, example("readme-sql"))
    lookup = "SELECT outcome FROM idempotency.idempotency_lookup('42', 'order-7')"
    assert shop.psql("support", lookup) == "completed"
    assert shop.psql(SUPERUSER, "SELECT erased FROM idempotency.idempotency_erase('42')") == "1"


def test_hello_cpp_can_replace_the_tutorials_source(shop: Shop, tmp_path: Path) -> None:
    hello = build(tmp_path, (ROOT / "client/examples/hello.cpp").read_text())
    set_up(shop, "extension")
    assert [hello.order(shop), hello.order(shop)] == ["201", "replay"]


def test_service_of_another_database_is_kept_out(shop: Shop) -> None:
    set_up(shop, "extension")
    steps = example("setup-database") + example("setup-examples") + example("setup-extension")
    shop.shell(SUPERUSER, steps.replace("shop", "blog"))
    shop.shell(SUPERUSER, example("production-dump"))
    restore(shop)
    keys = "TABLE idempotency.idempotency_keys"
    assert shop.psql("blog_app", keys, "blog") == ""
    assert "permission denied" in shop.psql("blog_app", keys, status=3)
    assert shop.shell(SUPERUSER, DOCTOR).startswith("ok:")


def test_set_up_refuses_a_schema_that_the_owner_has_made(shop: Shop) -> None:
    shop.create_database()
    shop.psql("shop_owner", "CREATE SCHEMA idempotency")
    assert "already exists" in shop.shell(SUPERUSER, example("setup-extension"), status=3)
    assert shop.psql(SUPERUSER, "SELECT extname FROM pg_extension") == "plpgsql"


def test_owner_of_the_database_cannot_change_the_extension(shop: Shop) -> None:
    set_up(shop, "extension")
    for statement in (
        "ALTER SCHEMA idempotency RENAME TO other",
        "DROP EXTENSION pg_idempotency CASCADE",
        "DROP PROCEDURE idempotency.idempotency_cleanup",
        "CREATE FUNCTION idempotency.idempotency_key(text) RETURNS uuid RETURN NULL::uuid",
        "ALTER TABLE idempotency.idempotency_keys ADD CHECK (true)",
        "CREATE TABLE child (id uuid REFERENCES idempotency.principals)",
        """CREATE TRIGGER own BEFORE UPDATE ON idempotency.idempotency_keys
        FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()""",
    ):
        with pytest.raises(InsufficientPrivilege):
            shop.sql("shop_owner", statement)


@each_kind
def test_each_role_works_and_no_superuser_runs_code_of_the_owner(
    shop: Shop, service: Service, way: str
) -> None:
    owner = set_up(shop, way)
    shop.psql("shop_owner", (ROOT / "tests/operations/setup/owner_traps.sql").read_text())
    log = Path(shop.server.folder, "log")
    shop.psql(SUPERUSER, "SELECT format('%s', 'the traps work')")
    sprung = log.read_text().count("WARNING:  trap")
    assert sprung > 0

    assert service.order(shop) == "201"
    shop.shell(owner, UP)
    shop.psql(owner, example("production-keep-cases"))
    shop.psql(owner, example("setup-search-path") + example("erase-a-person"))
    shop.psql(owner, f'{example("packages-stored-secrets")}; {example("packages-forget-secrets")}')
    shop.psql(SUPERUSER, example("monitoring-role"))
    shop.save_password("doctor")
    assert_that_each_role_can_work(shop, service)
    assert shop.shell("doctor", DOCTOR + " --skip multixacts").startswith("ok:")
    assert log.read_text().count("WARNING:  trap") == sprung


@pytest.mark.parametrize("way", INSTALLATIONS)
def test_guide_works_from_installation_to_removal(shop: Shop, service: Service, way: str) -> None:
    owner = set_up(shop, way)
    shop.psql(owner, "SELECT idempotency.idempotency_configure('key_format', 'uuid')")
    assert service.order(shop) == "201"
    shop.shell(SUPERUSER, example("production-dump"))
    restore(shop)
    command = example("setup-command" if owner == SUPERUSER else "setup-command-sql-only")
    shop.shell(SUPERUSER, command.strip() + " --no-job")  # this reader has a crontab
    assert shop.psql("shop_app", "SELECT idempotency.idempotency_setting('key_format')") == "uuid"
    assert_that_each_role_can_work(shop, service)

    shop.shell(SUPERUSER, example("production-remove"))
    left = """
        SELECT tablename FROM pg_tables WHERE schemaname IN ('public', 'idempotency')
        UNION ALL SELECT proname FROM pg_proc WHERE proname ~ 'idempotency'"""
    assert shop.psql("shop_app", left) == "orders"


def test_guide_works_after_a_switch_to_the_extension(shop: Shop, service: Service) -> None:
    set_up(shop, "sql-only")
    assert service.order(shop) == "201"
    shop.psql(SUPERUSER, HARDEN)
    shop.shell(SUPERUSER, example("switch-to-extension"))
    assert_that_each_role_can_work(shop, service)


# Backups.


@each_kind
def test_forced_row_level_security_needs_a_backup_role(
    shop: Shop, service: Service, way: str
) -> None:
    owner = set_up(shop, way)
    assert service.order(shop) == "201"
    policies = example("row-level-security") + example("force-row-level-security")
    shop.psql(owner, example("setup-search-path") + policies)
    assert "row-level security" in shop.shell(SUPERUSER, example("production-dump"), status=1)
    dump_with_backup_role(shop)
    restore(shop)
    assert service.order(shop) == "replay"


def test_restore_leaves_an_existing_database_alone(shop: Shop, service: Service) -> None:
    set_up(shop, "extension")
    assert service.order(shop) == "201"
    shop.shell(SUPERUSER, example("production-dump"))
    shop.shell(SUPERUSER, example("production-restore"), status=1)
    assert shop.psql("shop_app", "SELECT count(*) FROM orders") == "1"


def test_owner_can_dump_partitions(shop: Shop, service: Service) -> None:
    set_up(shop, "extension")
    assert service.order(shop) == "201"
    shop.shell(SUPERUSER, example("partition-the-keys"))
    shop.psql("shop_cleaner", example("packages-cleanup"))
    shop.shell(SUPERUSER, example("production-dump"))
    restore(shop)
    assert service.order(shop) == "replay"


def test_keys_without_a_principal_can_be_partitioned(shop: Shop, service: Service) -> None:
    set_up(shop, "extension")
    shop.psql(SUPERUSER, example("drop-foreign-key"))
    assert service.order(shop) == "201"
    shop.shell(SUPERUSER, example("partition-the-keys"), status=1)
    shop.psql(SUPERUSER, example("restore-foreign-key"))
    shop.shell(SUPERUSER, example("partition-the-keys"))
    assert service.order(shop) == "replay"


# Hardened databases.


def routines_of(shop: Shop, role: str) -> str:
    query = """
        SELECT oid::regprocedure::text FROM pg_proc
        WHERE proname ~ '^idempotency' AND has_function_privilege(oid, 'EXECUTE') ORDER BY 1"""
    return shop.psql(role, query)


@each_kind
def test_installing_again_gives_each_role_what_it_had_and_no_more(shop: Shop, way: str) -> None:
    owner = set_up(shop, way)
    before = [routines_of(shop, role) for role in ("shop_app", "shop_cleaner")]
    shop.psql(
        owner,
        "CREATE FUNCTION idempotency.idempotency_of_the_application() RETURNS integer RETURN 1",
    )
    roles = "PUBLIC, shop_app, shop_cleaner"
    shop.psql(owner, f"REVOKE ALL ON ALL ROUTINES IN SCHEMA idempotency FROM {roles}")
    shop.psql(owner, HARDEN)
    of_support = routines_of(shop, "support")
    shop.shell(owner, UP)
    shop.psql(owner, example("access") + example("setup-cron-owner"))
    assert [routines_of(shop, role) for role in ("shop_app", "shop_cleaner")] == before
    assert routines_of(shop, "support") == of_support


def test_service_that_installs_at_its_start_survives_a_revoked_function(shop: Shop) -> None:
    set_up(shop, "extension")
    shop.psql(SUPERUSER, "REVOKE ALL ON FUNCTION idempotency.idempotency_erase FROM PUBLIC")
    assert shop.psql("shop_app", "SELECT idempotency.idempotency_install()") == ""
