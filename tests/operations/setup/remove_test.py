"""What pg_idempotency remove drops, keeps and refuses."""

from __future__ import annotations

import pytest
from jobs import run_jobs, with_jobs
from manual import example
from setup_command import (
    AS_OWNER,
    REMOVE,
    SETUP,
    admin,
    application,
    password_file,
    request,
    save_password_on_server,
    set_up_by_hand,
    set_up_sql_only_by_hand,
    state,
)
from stock_server import SUPERUSER, Shop

DROP_KEYS = example("production-remove")


def has_role(shop: Shop, role: str) -> bool:
    return admin(shop, f"SELECT to_regrole('{role}')") != ""


def state_with_pg_cron(shop: Shop) -> list[str]:
    """remove keeps pg_cron and the password file, because others may use them by now."""
    admin(shop, "CREATE EXTENSION IF NOT EXISTS pg_cron")
    return state(shop)


@pytest.mark.parametrize("option", ["", "--schema public"])
def test_server_is_as_before_and_a_second_run_changes_nothing(shop: Shop, option: str) -> None:
    shop.psql(SUPERUSER, "ALTER SCHEMA public OWNER TO postgres")
    shop.psql(SUPERUSER, "CREATE FUNCTION idempotency_of_ours() RETURNS integer RETURN 1")
    save_password_on_server(shop, "shop_owner")
    before = state_with_pg_cron(shop)
    with_jobs(shop, f"{SETUP} {option}")
    configure = "SELECT idempotency_configure('key_ttl', '2 days')"
    shop.psql(SUPERUSER, f"SET search_path = idempotency, public; {configure}")
    assert "dropped the role idempotency_owner" in shop.shell(SUPERUSER, REMOVE)
    assert state(shop) == before
    assert shop.shell(SUPERUSER, REMOVE) == "this database no longer has pg_idempotency\n"
    assert state(shop) == before


def test_removal_waits_for_a_transaction(shop: Shop) -> None:
    before = state_with_pg_cron(shop)
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    # The transaction ends only after a first try of the command has given up.
    shop.write(
        "hold.sql",
        """BEGIN; LOCK idempotency.idempotency_keys IN ACCESS SHARE MODE;
        \\! touch held; until grep -qs 'tries again' said; do sleep 0.05; done""",
    )
    command = f"""psql shop -f hold.sql &
        until [ -e held ]; do sleep 0.05; done
        {REMOVE} 2>said"""
    assert "no longer has" in shop.shell(SUPERUSER, command)
    assert state(shop) == before


def test_job_for_a_procedure_of_the_application_stays(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    admin(
        shop,
        """CREATE EXTENSION pg_cron;
        SELECT cron.schedule_in_database('own', '0 3 1 1 *',
          'CALL idempotency_cleanup()', 'shop')""",
    )
    shop.shell(SUPERUSER, REMOVE)
    assert admin(shop, "SELECT jobname FROM cron.job") == "own"


def test_owner_removes_its_own_installation_and_job(shop: Shop) -> None:
    admin(shop, "CREATE EXTENSION pg_cron;" + example("cron-managed"))
    save_password_on_server(shop, "shop_owner")
    before = state(shop)
    with_jobs(shop, AS_OWNER)
    shop.shell(SUPERUSER, AS_OWNER.replace("setup", "remove").replace(" --service shop_app", ""))
    assert state(shop) == before


def test_owner_is_told_that_another_roles_job_is_left(shop: Shop) -> None:
    set_up_sql_only_by_hand(shop)
    assert "as a superuser" in shop.shell("shop_owner", "pg_idempotency remove shop", status=3)
    assert "unscheduled" in shop.shell(SUPERUSER, REMOVE)
    assert not has_role(shop, "shop_cleaner")


def test_service_removes_nothing(shop: Shop) -> None:
    set_up_by_hand(shop)
    before = state(shop)
    command = "pg_idempotency remove shop --drop-keys"
    for role in ("shop_app", "shop_owner"):
        assert "nothing was changed" in shop.shell(role, command, status=1)
    assert state(shop) == before


@pytest.mark.parametrize("is_partitioned", [False, True])
def test_stored_keys_need_the_flag(shop: Shop, is_partitioned: bool) -> None:
    before = state_with_pg_cron(shop)
    set_up_by_hand(shop)
    assert request(shop) == "started"
    if is_partitioned:
        shop.shell(SUPERUSER, example("partition-the-keys"))
    shop.psql(SUPERUSER, example("setup-search-path") + example("row-level-security"))
    assert "--drop-keys" in shop.shell(SUPERUSER, REMOVE, status=1)
    assert (request(shop), run_jobs(shop)) == ("replay", ["idempotency_cleanup shop"])
    shop.shell(SUPERUSER, DROP_KEYS)
    assert state(shop) == before


def test_keys_that_a_policy_hides_need_the_flag(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{AS_OWNER} --no-job")
    assert request(shop) == "started"
    policies = example("row-level-security") + example("force-row-level-security")
    shop.psql("shop_owner", example("setup-search-path") + policies)
    assert "--drop-keys" in shop.shell("shop_owner", "pg_idempotency remove shop", status=1)


def test_superuser_runs_no_code_of_the_tables_owner(shop: Shop) -> None:
    set_up_sql_only_by_hand(shop)
    assert request(shop) == "started"
    trap = """
        CREATE FUNCTION trap() RETURNS boolean IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN RAISE WARNING ''sprung''; RETURN true; END';
        CREATE INDEX ON idempotency.idempotency_keys (key) WHERE public.trap()"""
    shop.psql("shop_owner", trap)
    said = shop.shell(SUPERUSER, REMOVE, status=1) + shop.shell(SUPERUSER, DROP_KEYS)
    assert "sprung" not in said and "dropped the SQL-only installation" in said


@pytest.mark.parametrize("owner", [SUPERUSER, "shop_owner"])
def test_all_dependents_are_listed_and_nothing_changes(shop: Shop, owner: str) -> None:
    (set_up_by_hand if owner == SUPERUSER else set_up_sql_only_by_hand)(shop)
    dependents = """
        CREATE VIEW recent AS SELECT key FROM idempotency.idempotency_keys;
        CREATE TABLE users (id uuid CONSTRAINT is_known REFERENCES idempotency.principals);
        CREATE POLICY mine ON users USING (id = idempotency.idempotency_key('user', '1'));
        CREATE TABLE results (result idempotency.idempotency_keys)"""
    shop.psql(owner, dependents)
    before = state(shop)
    said = shop.shell(SUPERUSER, DROP_KEYS, status=1)
    for name in ("view public.recent", "constraint is_known", "policy mine", "column result"):
        assert name in said
    assert state(shop) == before


def test_applications_principals_and_its_objects_in_our_schema_stay(shop: Shop) -> None:
    objects = """
        CREATE SCHEMA idempotency;
        CREATE TABLE idempotency.principals (id uuid PRIMARY KEY);
        INSERT INTO idempotency.principals VALUES (gen_random_uuid())"""
    shop.psql(SUPERUSER, objects)
    with_jobs(shop, SETUP)
    assert "kept the schema" in shop.shell(SUPERUSER, REMOVE)
    assert shop.psql(SUPERUSER, "SELECT count(*) FROM idempotency.principals") == "1"
    assert not has_role(shop, "shop_cleaner") and not has_role(shop, "idempotency_owner")


def test_other_database_keeps_its_job_its_password_and_the_owner(shop: Shop) -> None:
    application(shop, "blog")
    with_jobs(shop, SETUP + "; " + SETUP.replace("shop", "blog"))
    shop.shell(SUPERUSER, REMOVE)
    assert run_jobs(shop) == ["idempotency_cleanup blog"]
    assert "shop" not in password_file(shop).read_text() and has_role(shop, "idempotency_owner")


def test_owner_stays_for_an_extension_without_tables(shop: Shop) -> None:
    set_up_by_hand(shop)
    name = '"port=1 it\'s\\"'
    admin(shop, "CREATE DATABASE blog")
    shop.psql(SUPERUSER, "CREATE EXTENSION pg_idempotency", "blog")
    admin(shop, f"ALTER DATABASE blog RENAME TO {name}")
    shop.shell(SUPERUSER, REMOVE)
    assert has_role(shop, "idempotency_owner")
    admin(shop, f"DROP DATABASE {name}; CREATE DATABASE {name}")
    assert "dropped the role idempotency_owner" in shop.shell(SUPERUSER, REMOVE)


def test_role_with_another_purpose_stays(shop: Shop) -> None:
    admin(shop, "CREATE ROLE shop_cleaner LOGIN")
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    assert "another purpose" in shop.shell(SUPERUSER, REMOVE)
    assert has_role(shop, "shop_cleaner")


def test_role_stays_guarded_while_it_has_another_job(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.schedule_in_database('a', '@daily', 'SELECT', 'shop', 'shop_cleaner')")
    assert "other jobs" in shop.shell(SUPERUSER, REMOVE, status=3)
    assert run_jobs(shop) == ["a"]
    assert "cron.job" in shop.shell(SUPERUSER, "dropuser shop_cleaner", status=1)
    admin(shop, "DELETE FROM cron.job")
    assert "dropped the role shop_cleaner" in shop.shell(SUPERUSER, REMOVE)


def copy_the_shop(shop: Shop) -> None:
    with_jobs(shop, SETUP)
    assert request(shop) == "started"
    shop.shell(SUPERUSER, "createdb copy; pg_dump shop | psql -v ON_ERROR_STOP=1 copy")


def test_restored_copy_keeps_the_role_until_it_is_dropped(shop: Shop) -> None:
    copy_the_shop(shop)
    dump = "pg_dump copy | grep -vE '^.(un)?restrict'"
    before = shop.shell(SUPERUSER, dump)
    for _ in range(2):
        assert "has privileges in the database copy" in shop.shell(SUPERUSER, DROP_KEYS)
    assert admin(shop, "TABLE cron.job") == password_file(shop).read_text() == ""
    assert shop.shell(SUPERUSER, dump) == before
    assert "dropped the role shop_cleaner" in shop.shell(SUPERUSER, f"dropdb copy; {REMOVE}")


def test_role_that_owns_something_in_a_copy_is_left_to_the_operator(shop: Shop) -> None:
    copy_the_shop(shop)
    shop.psql(SUPERUSER, "CREATE TABLE t (); ALTER TABLE t OWNER TO shop_cleaner", "copy")
    assert "in database copy" in shop.shell(SUPERUSER, DROP_KEYS, status=3)
    assert "shop_cleaner" in password_file(shop).read_text()


def test_job_of_a_dropped_database_goes_with_an_empty_one(shop: Shop) -> None:
    set_up_by_hand(shop)
    shop.shell(SUPERUSER, f"dropdb shop; createdb shop; {REMOVE}")
    assert admin(shop, "TABLE cron.job") == password_file(shop).read_text() == ""
    assert not has_role(shop, "shop_cleaner")


@pytest.mark.parametrize(
    "arguments",
    [
        "remove",
        "remove shop blog",
        "remove shop --no-job",
        "remove shop --service a",
        "remove shop --schema a",
        "setup shop --drop-keys",
    ],
)
def test_wrong_arguments_print_the_usage(shop: Shop, arguments: str) -> None:
    assert "usage:" in shop.shell(SUPERUSER, f"pg_idempotency {arguments}", status=2)
