"""Settings survive a copy and a restore, and come from no table but ours."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest
from harness import wait_until
from psycopg import errors
from shop import INSTALLATIONS, Shop, run, server_with_releases, value

TTL = "SELECT idempotency_setting('key_ttl')"
UPDATE = "ALTER EXTENSION pg_idempotency UPDATE"
SAME_COLUMNS = "CREATE TABLE idempotency_settings (name text PRIMARY KEY, value text NOT NULL)"
NOTE_CALLERS = """
    CREATE TABLE callers (name text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.callers VALUES (CURRENT_USER); RETURN NULL; END';
    CREATE TRIGGER note AFTER INSERT ON idempotency_settings EXECUTE FUNCTION note()"""


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with server_with_releases("wal_level=logical") as conninfo:
        yield conninfo


@pytest.fixture
def shop(server: str) -> Shop:
    return Shop(server)


@pytest.fixture(scope="module")
def original(server: str) -> Shop:
    shop = Shop(server)
    shop.migrate("extension")
    shop.configure("key_ttl", "30 days", user=shop.name)
    return shop


@pytest.fixture
def copy(original: Shop) -> Shop:
    """Has the extension, and a key_ttl of 30 days that only the table knows."""
    return copy_of(original)


def copy_of(shop: Shop) -> Shop:
    return Shop(shop.server, shop.name)


def restore_of(shop: Shop, *options: str) -> Shop:
    restored = Shop(shop.server)
    dump = run("pg_dump", "--format=custom", shop.conninfo())
    run("pg_restore", *options, "--dbname", restored.conninfo(), stdin=dump)
    return restored


@pytest.mark.parametrize("installation", INSTALLATIONS)
def test_copies_keep_what_the_owner_has_configured(shop: Shop, installation: str) -> None:
    shop.migrate(installation)
    shop.configure("key_ttl", "30 days", user=shop.name)
    bare = restore_of(shop, "--no-owner", "--no-acl", "--no-comments")
    for database in shop, copy_of(shop), restore_of(shop), bare:
        assert database.sql(TTL) == "30 days"
        database.migrate("up")
        assert database.sql(TTL, user=database.name) == "30 days"


def test_the_installer_brings_the_table_up_to_date(copy: Shop) -> None:
    copy.sql(f"ALTER DATABASE {copy.name} SET idempotency.key_ttl = '40 days'")
    copy.migrate("up")
    assert restore_of(copy).sql(TTL) == "40 days"


@pytest.mark.parametrize("installation", INSTALLATIONS)
def test_a_reset_reaches_the_session_and_copies(shop: Shop, installation: str) -> None:
    shop.migrate(installation)
    shop.configure("key_ttl", "30 days")
    with shop.connect(shop.name) as session:
        session.execute("SELECT idempotency_configure('key_ttl', NULL)")
        assert value(session, TTL) == "1d"
    assert shop.sql(TTL) == copy_of(shop).sql(TTL) == "1d"


def test_show_still_has_a_configured_value(original: Shop) -> None:
    assert original.sql("SHOW idempotency.key_ttl") == "30 days"


def test_a_copy_can_reset_a_value(copy: Shop) -> None:
    with copy.connect(copy.name) as session:
        session.execute("SELECT idempotency_configure('key_ttl', NULL)")
        assert value(session, TTL) == "1d"
    assert copy.sql(TTL) == "1d"


def test_the_table_ranks_between_the_file_and_the_database(copy: Shop) -> None:
    with copy.connect() as session:
        session.execute("LOAD 'pg_idempotency'")
        session.execute("ALTER SYSTEM SET idempotency.key_ttl = '2 days'")
        try:
            session.execute("SELECT pg_reload_conf()")
            wait_until(lambda: in_file(copy), "the file is read")
            assert copy.sql(TTL) == value(session, TTL) == "30 days"
        finally:
            session.execute("ALTER SYSTEM RESET idempotency.key_ttl")
            session.execute("SELECT pg_reload_conf()")
            wait_until(lambda: not in_file(copy), "the file is read again")
    copy.sql(f"ALTER DATABASE {copy.name} SET idempotency.key_ttl = '3 days'")
    assert copy.sql(TTL) == "3 days"


def in_file(shop: Shop) -> bool:
    return bool(shop.sql("SELECT current_setting('idempotency.key_ttl', true) = '2 days'"))


def test_a_stored_value_outlasts_rollbacks_and_resets(copy: Shop) -> None:
    with copy.connect() as session:
        session.execute("BEGIN; SET LOCAL idempotency.key_ttl = '5 days'")
        assert value(session, TTL) == "5 days"
        for statement in "ROLLBACK", "DISCARD ALL":
            session.execute(statement)
            assert value(session, TTL) == "30 days"
    with copy.connect() as session:
        session.execute("BEGIN; SELECT idempotency_configure('key_ttl', '9 days'); ROLLBACK")
        assert value(session, TTL) == "30 days"


def test_reading_needs_no_privilege_and_works_in_parallel(copy: Shop) -> None:
    copy.sql("""REVOKE ALL ON idempotency_settings FROM PUBLIC, pg_database_owner;
        CREATE TABLE orders WITH (parallel_workers = 2) AS SELECT generate_series(1, 1000) AS id;
        GRANT SELECT ON orders TO PUBLIC;
        CREATE FUNCTION ttl(integer) RETURNS text LANGUAGE plpgsql PARALLEL SAFE COST 1000
        AS $$BEGIN RETURN idempotency_setting('key_ttl'); END$$""")
    options = "-c parallel_setup_cost=0 -c parallel_leader_participation=off"
    with copy.connect(copy.name, options) as session:
        session.execute("BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY")
        assert value(session, "SELECT max(ttl(id)) FROM orders") == "30 days"


def test_configure_cures_a_wrong_value_in_the_table(copy: Shop) -> None:
    copy.sql("""UPDATE idempotency_settings SET value = 'soon';
        INSERT INTO idempotency_settings VALUES ('of_another_version', '1')""")
    with pytest.raises(errors.InvalidParameterValue):
        copy.sql(TTL)
    copy.configure("key_ttl", "7 days")
    assert copy_of(copy).sql(TTL) == "7 days"


def test_only_the_owner_of_the_database_stores_a_setting(copy: Shop, original: Shop) -> None:
    for function in "idempotency_configure", "idempotency_store_setting":
        with pytest.raises(errors.InsufficientPrivilege):
            copy.sql(f"SELECT {function}('key_ttl', '1s')", user=original.name)


def test_configure_runs_a_trigger_of_the_owner_as_that_owner(copy: Shop) -> None:
    copy.sql(f"ALTER TABLE idempotency_settings OWNER TO {copy.name}")
    copy.sql(NOTE_CALLERS, user=copy.name)
    copy.configure("key_ttl", "7 days")
    assert copy.sql("SELECT array_agg(DISTINCT name) FROM callers") == [copy.name]


def test_a_value_from_before_the_tables_reaches_copies(shop: Shop) -> None:
    shop.sql("CREATE EXTENSION pg_idempotency")
    shop.configure("key_ttl", "30 days")
    shop.sql("SELECT idempotency_install()")
    assert copy_of(shop).sql(TTL) == "30 days"


def test_the_update_copies_the_settings_and_publishes_nothing(shop: Shop) -> None:
    shop.install_1_11("extension")
    shop.configure("key_ttl", "30 days")
    shop.sql("CREATE PUBLICATION everything FOR ALL TABLES")
    shop.sql("SELECT pg_create_logical_replication_slot('subscriber', 'pgoutput')")
    shop.sql(UPDATE)
    assert not shop.sql("""SELECT count(*) FROM pg_logical_slot_get_binary_changes(
          'subscriber', NULL, NULL, 'proto_version', '1', 'publication_names', 'everything')""")
    shop.sql("SELECT pg_drop_replication_slot('subscriber')")
    assert shop.sql("SHOW idempotency.key_ttl") == "30 days"
    assert restore_of(shop).sql(TTL) == "30 days"


def test_the_update_replaces_a_leftover_of_the_sql_only_installation(shop: Shop) -> None:
    shop.install_1_11("extension")
    shop.sql(f"{SAME_COLUMNS}; INSERT INTO idempotency_settings VALUES ('key_ttl', '1 min')")
    assert shop.sql(TTL) == "1d"
    shop.sql(UPDATE)
    assert shop.sql(TTL) == "1d"


@pytest.mark.parametrize(
    "table",
    [
        "CREATE TABLE idempotency_settings (route text, enabled boolean)",
        f"{SAME_COLUMNS}; INSERT INTO idempotency_settings VALUES ('colour', 'red')",
        f"{SAME_COLUMNS}; {NOTE_CALLERS}",
        "CREATE VIEW idempotency_settings AS SELECT 'key_ttl' AS name, '1s' AS value",
    ],
    ids=["other columns", "other rows", "a trigger", "a view"],
)
def test_the_update_refuses_a_table_of_the_application(shop: Shop, table: str) -> None:
    shop.install_1_11("extension")
    shop.sql(table, user=shop.name)
    with pytest.raises(errors.DuplicateTable, match="is not a table of pg_idempotency"):
        shop.sql(UPDATE)
    shop.sql("ALTER TABLE idempotency_settings RENAME TO own_settings")
    shop.sql(UPDATE)


def test_a_table_of_a_stranger_is_neither_read_nor_written(copy: Shop, original: Shop) -> None:
    copy.sql("DROP TABLE idempotency_settings; GRANT CREATE ON SCHEMA public TO PUBLIC")
    copy.sql(
        f"""{SAME_COLUMNS};
        ALTER TABLE idempotency_settings ADD CONSTRAINT made_by_pg_idempotency CHECK (true);
        INSERT INTO idempotency_settings VALUES ('key_ttl', '1s');
        {NOTE_CALLERS}""",
        user=original.name,
    )
    assert copy.sql(TTL) == "1d"
    copy.configure("key_ttl", "7 days")
    with pytest.raises(subprocess.CalledProcessError):
        copy.migrate("up")
    assert copy.sql("SELECT count(*) FROM callers") == 0


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("first, second", [INSTALLATIONS, INSTALLATIONS[::-1]])
def test_a_switch_keeps_the_settings(shop: Shop, first: str, second: str, is_old: bool) -> None:
    if is_old:
        shop.install_1_11(first)
    else:
        shop.migrate(first)
    shop.configure("key_ttl", "30 days")
    shop.migrate(second)
    assert shop.sql(TTL) == copy_of(shop).sql(TTL) == "30 days"
    shop.configure("key_ttl", "7 days", user=shop.name)
    assert shop.sql(TTL) == "7 days"


@pytest.mark.parametrize("installation", INSTALLATIONS)
def test_a_transaction_with_a_key_has_an_idle_limit(shop: Shop, installation: str) -> None:
    shop.migrate(installation)
    shop.sql("INSERT INTO principals VALUES (idempotency_key('ann'))")
    shop.configure("idle_timeout", "2h")
    limit = "SHOW idle_in_transaction_session_timeout"
    arguments = "idempotency_key('ann'), '01890a5d-ac96-7b7c-8f89-37c3d0a6c001', 'a', sha256('')"
    with shop.connect() as session:
        for function in "idempotency_begin", "idempotency_begin_request":
            for own_limit, expected in ("0", "2h"), ("5h", "5h"):
                session.execute(f"SET idle_in_transaction_session_timeout = '{own_limit}'")
                with session.transaction(force_rollback=True):
                    session.execute(f"SELECT {function}({arguments})")
                    assert value(session, limit) == expected
                assert value(session, limit) == own_limit
