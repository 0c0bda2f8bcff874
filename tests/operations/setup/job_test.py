"""The job that pg_idempotency setup and the manual schedule. jobs.py runs it."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from harness import wait_until
from jobs import run_jobs, with_jobs
from manual import example
from setup_command import (
    AS_OWNER,
    HEALTHY,
    REMOVE,
    SETUP,
    admin,
    application,
    configure,
    job_by_hand,
    on_server,
    password_file,
    request,
    save_password_on_server,
    schedules,
    set_up_by_hand,
    set_up_sql_only_by_hand,
    state,
)
from stock_server import SUPERUSER, Shop, stock_server

COMMENT = """COMMENT ON ROLE shop_cleaner
    IS 'Deletes the expired idempotency keys of the database shop.'"""
ROWS = """SELECT (SELECT count(*) FROM idempotency.idempotency_keys),
    (SELECT count(*) FROM idempotency.principals)"""


def test_command_and_statements_give_the_same_database(shop: Shop) -> None:
    def comparable() -> list[str]:
        """Without passwords, the job's id, and the superuser's name, which sudo changes."""
        differences = rf"SCRAM-SHA-256\S+|\w{{32}}$|^\d+(?=\|)|\b({SUPERUSER}|postgres)\b"
        # Before version 1.5, pg_cron names the current schema, but puts nothing into it.
        lines = [line for line in state(shop) if "pg_cron WITH SCHEMA" not in line]
        return [re.sub(differences, "", line) for line in lines]

    with_jobs(shop, SETUP)
    by_command = comparable()
    shop.shell(SUPERUSER, REMOVE)
    set_up_by_hand(shop)
    assert comparable() == by_command


def test_job_of_the_guide_and_its_neighbour_stay_as_they_are(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, '30 3 * * *'), cron.schedule('0 0 1 1 *', 'SELECT 1')")
    before = state(shop)
    assert HEALTHY in with_jobs(shop, SETUP)
    assert state(shop) == before


def test_schedule_follows_the_setting_as_in_schedule_cleanup(shop: Shop) -> None:
    set_up_by_hand(shop)
    shop.psql(SUPERUSER, "SELECT idempotency.idempotency_configure('cleanup_interval', '7min')")
    assert "has no cron schedule" in shop.shell(SUPERUSER, SETUP, status=3)
    shop.psql(SUPERUSER, "SELECT idempotency.idempotency_configure('cleanup_interval', '2 hours')")
    assert "was */5 * * * *" in with_jobs(shop, SETUP)
    assert schedules(shop) == "0 */2 * * *|shop_cleaner"
    hint = shop.psql(SUPERUSER, "SELECT idempotency.idempotency_schedule_cleanup()", status=3)
    assert "'0 */2 * * *'" in hint


def test_job_that_is_switched_off_stays_off(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, active => false)")
    before = state(shop)
    assert "is switched off" in shop.shell(SUPERUSER, SETUP, status=3)
    assert state(shop) == before


def test_role_of_that_name_with_another_purpose_is_left_alone(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    for options in (
        "LOGIN",
        f"LOGIN IN ROLE postgres; {COMMENT}",
        f"LOGIN ADMIN shop_owner; {COMMENT}",
    ):
        admin(shop, f"DROP ROLE IF EXISTS shop_cleaner; CREATE ROLE shop_cleaner {options}")
        before = state(shop)
        assert "has another purpose" in shop.shell(SUPERUSER, SETUP, status=3)
        assert state(shop) == before


def test_job_of_another_server_gets_a_password_and_the_port(shop: Shop) -> None:
    """A promoted standby or a restore has the job and its runs, but not the password file."""
    set_up_by_hand(shop)
    history = """
        UPDATE cron.job SET nodeport = 1;
        INSERT INTO cron.job_run_details (jobid, database, username, command, status, start_time)
        SELECT jobid, database, username, command, 'succeeded', now() FROM cron.job"""
    admin(shop, history)
    others = "localhost:*:*:*:wrong\n# without a newline"
    on_server(shop, f"printf '{others}' >.pgpass")
    assert HEALTHY in with_jobs(shop, SETUP)
    assert password_file(shop).read_text().split("\n", 1)[1] == others + "\n"


@pytest.mark.parametrize("password", ["plain", r"a\:b\\c:ignored"])
def test_line_in_the_password_file_stays_valid_and_goes_first(shop: Shop, password: str) -> None:
    set_up_by_hand(shop)
    ours, wildcard = f"*:*:shop:shop_cleaner:{password}\n", "*:*:*:*:wrong\n"
    password_file(shop).write_text(wildcard + ours)
    assert HEALTHY in with_jobs(shop, SETUP)
    assert password_file(shop).read_text() == ours + wildcard


def test_other_home_gets_no_password(shop: Shop) -> None:
    """Root is not the server's user. Without root, the home is what differs."""
    home = shop.folder if os.getuid() == 0 else "/"
    before = (shop.folder / ".pgpass").read_text()
    said = with_jobs(shop, SETUP.replace("sudo -u postgres", f"HOME={home}"), status=3)
    assert "as its system user" in said and not password_file(shop).exists()
    assert (shop.folder / ".pgpass").read_text() == before


def test_killed_run_restores_the_schedule_and_two_at_once_finish(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, '30 3 * * *')")
    usual = schedules(shop)
    variables = shop.environment(SUPERUSER)
    # Nothing runs the job yet, so the command waits.
    with subprocess.Popen(SETUP, shell=True, env=variables, start_new_session=True) as killed:
        try:
            wait_until(lambda: schedules(shop) != usual, "the job is due")
        finally:
            os.killpg(killed.pid, signal.SIGKILL)
    said = with_jobs(shop, f"{SETUP} >first & {SETUP}; wait $!; cat first")
    assert said.count(HEALTHY) == 2
    assert schedules(shop) == usual


def test_owners_job_moves_to_a_new_port_and_keeps_its_schedule(shop: Shop) -> None:
    admin(shop, "CREATE EXTENSION pg_cron;" + example("cron-managed"))
    save_password_on_server(shop, "shop_owner")
    with_jobs(shop, AS_OWNER)
    admin(shop, "UPDATE cron.job SET nodeport = 1, schedule = '30 3 * * *'")
    said = with_jobs(shop, AS_OWNER)
    assert "corrected the port" in said and "the job has succeeded" in said
    assert schedules(shop) == "30 3 * * *|shop_owner"


def test_owner_schedules_and_removes_its_job_without_pg_extension(shop: Shop) -> None:
    admin(shop, "CREATE EXTENSION pg_cron;" + example("cron-managed"))
    save_password_on_server(shop, "shop_owner")
    for database in "shop", "postgres":
        shop.psql(SUPERUSER, "REVOKE SELECT ON pg_extension FROM PUBLIC", database)
    try:
        assert HEALTHY in with_jobs(shop, AS_OWNER)
        assert "unscheduled" in shop.shell("shop_owner", "pg_idempotency remove shop")
    finally:
        admin(shop, "GRANT SELECT ON pg_extension TO PUBLIC")


def test_owner_adds_no_job_beside_one_that_it_cannot_see(shop: Shop) -> None:
    set_up_sql_only_by_hand(shop)
    admin(shop, example("cron-managed"))
    assert "may have a job already" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    shop.shell(SUPERUSER, f"{AS_OWNER} --no-job")
    assert schedules(shop) == "*/5 * * * *|shop_cleaner"


def test_owner_learns_how_another_role_gets_its_lost_job_back(shop: Shop) -> None:
    set_up_sql_only_by_hand(shop)
    admin(shop, example("cron-managed") + "DELETE FROM cron.job")  # as on a new server
    on_server(shop, "rm .pgpass")
    assert "man pg_idempotency, section BY HAND" in shop.shell(SUPERUSER, AS_OWNER, status=3)
    shop.shell(SUPERUSER, example("setup-cron"))
    assert schedules(shop) == "*/5 * * * *|shop_cleaner"


def test_unusual_names_and_the_owners_settings_work(shop: Shop) -> None:
    name = '"Shop: a\\b"'
    settings = f"""
        ALTER DATABASE shop RENAME TO {name};
        ALTER DATABASE {name} SET role = shop_owner;
        ALTER DATABASE postgres SET default_transaction_isolation = serializable"""
    admin(shop, settings)
    said = with_jobs(shop, SETUP.replace(" shop ", " 'Shop: a\\b' ") + " --schema 'My keys'")
    assert HEALTHY in said


def test_steps_by_hand_can_be_repeated_beside_another_job(shop: Shop) -> None:
    save_password_on_server(shop, "shop_owner")
    set_up_by_hand(shop)
    shop.shell(SUPERUSER, example("setup-cron"))  # as after a restore, when the role exists
    admin(shop, "SELECT cron.schedule_in_database('a', '@daily', 'SELECT', 'shop', 'shop_owner')")
    assert run_jobs(shop) == ["a", "idempotency_cleanup shop"]
    assert shop.shell(SUPERUSER, example("production-doctor")).startswith("ok:")


def test_upgrade_replaces_the_job_of_a_superuser_in_public(shop: Shop) -> None:
    old_set_up = r"""
        CREATE EXTENSION pg_idempotency;
        SELECT idempotency_install();
        SELECT idempotency_grant('shop_app');
        \connect postgres
        CREATE EXTENSION pg_cron;
        SELECT cron.schedule_in_database('idempotency_cleanup shop', '*/5 * * * *',
          'CALL public.idempotency_cleanup(NULL::integer)', 'shop')"""
    shop.psql(SUPERUSER, old_set_up)
    with_jobs(shop, example("update-command").splitlines()[-1])
    advice = shop.shell(SUPERUSER, example("production-doctor"), status=1)
    admin(shop, re.findall(r"SELECT cron.unschedule.*", advice)[0])
    job = admin(shop, "SELECT command, username FROM cron.job")
    assert job == "CALL public.idempotency_cleanup(NULL::integer)|shop_cleaner"
    shop.psql("shop_owner", "CREATE TABLE refunds ()")
    assert shop.shell(SUPERUSER, example("production-doctor")).startswith("ok:")


# The job's role.


def test_role_cannot_be_dropped_even_without_its_database(shop: Shop) -> None:
    with_jobs(shop, SETUP)
    assert "cannot be dropped" in shop.shell(SUPERUSER, "dropdb shop; dropuser shop_cleaner", 1)


def test_role_works_in_its_own_database_only_and_again_after_a_restore(shop: Shop) -> None:
    application(shop, "blog")
    with_jobs(shop, SETUP + "; " + SETUP.replace("shop", "blog"))
    keys = "SET ROLE shop_cleaner; TABLE idempotency.idempotency_keys"
    assert "permission denied" in shop.psql(SUPERUSER, keys, "blog", status=3)
    shop.shell(SUPERUSER, example("production-dump"))
    admin(shop, "DELETE FROM cron.job WHERE database = 'shop'")  # as on a new server
    shop.shell(SUPERUSER, "dropdb shop; pg_restore --create --no-acl --dbname=postgres shop.dump")
    assert HEALTHY in with_jobs(shop, SETUP)


def test_role_of_an_existing_job_gets_the_grant_and_the_guard(shop: Shop) -> None:
    shop.shell(SUPERUSER, f"{SETUP} --no-job")
    admin(shop, "CREATE ROLE shop_cleaner LOGIN; CREATE EXTENSION pg_cron;" + job_by_hand())
    assert HEALTHY in with_jobs(shop, SETUP)
    assert "cannot be dropped" in shop.shell(SUPERUSER, "dropdb shop; dropuser shop_cleaner", 1)


# The test key.


def test_job_that_deletes_nothing_fails_the_command_and_leaves_no_key(shop: Shop) -> None:
    set_up_by_hand(shop)
    admin(shop, "SELECT cron.alter_job(1, command => 'SELECT')")
    assert "has not deleted an expired key" in with_jobs(shop, SETUP, status=3)
    assert shop.psql(SUPERUSER, ROWS) == "0|0"


def test_interrupted_run_leaves_no_key(shop: Shop) -> None:
    set_up_by_hand(shop)
    usual = schedules(shop)
    variables = shop.environment(SUPERUSER)
    command = ["pg_idempotency", "setup", "shop"]
    with subprocess.Popen(command, env=variables, start_new_session=True) as interrupted:
        try:
            wait_until(lambda: schedules(shop) != usual, "the job is due")
            assert shop.psql(SUPERUSER, ROWS) == "1|1"
        finally:
            os.killpg(interrupted.pid, signal.SIGINT)
    assert (shop.psql(SUPERUSER, ROWS), schedules(shop)) == ("0|0", usual)


@pytest.mark.parametrize("label", ["partition-the-keys", "row-level-security"])
def test_key_disappears_and_the_others_stay(shop: Shop, label: str) -> None:
    set_up_by_hand(shop)
    assert request(shop) == "started"
    if label == "partition-the-keys":
        shop.shell(SUPERUSER, example(label))
    else:
        shop.psql(SUPERUSER, example("setup-search-path") + example(label))
    assert "the job has succeeded" in with_jobs(shop, SETUP)
    assert shop.psql(SUPERUSER, ROWS) == "1|1"
    admin(shop, "SELECT cron.alter_job(1, command => 'SELECT')")
    assert "has not deleted an expired key" in with_jobs(shop, SETUP, status=3)


def test_applications_table_of_principals_gets_no_row(shop: Shop) -> None:
    table = "CREATE TABLE principals (id uuid PRIMARY KEY);"
    shop.psql("shop_owner", table)
    admin(shop, "CREATE EXTENSION pg_cron;" + example("cron-managed"))
    save_password_on_server(shop, "shop_owner")
    assert "the job has succeeded" in with_jobs(shop, f"{AS_OWNER} --schema public")
    shop.psql("shop_owner", "INSERT INTO principals VALUES (gen_random_uuid())")
    admin(shop, "SELECT cron.alter_job(1, command => 'SELECT')")
    assert "has not deleted an expired key" in with_jobs(shop, AS_OWNER, status=3)
    assert shop.psql("shop_owner", ROWS.replace("idempotency.", "")) == "0|1"


@pytest.mark.parametrize(
    "trap",
    [
        """ALTER TABLE idempotency_keys OWNER TO shop_owner;
        ALTER TABLE idempotency_keys ADD CHECK (public.trap()) NOT VALID""",
        """ALTER TABLE principals OWNER TO shop_owner;
        ALTER TABLE principals ADD CHECK (public.trap()) NOT VALID""",
        "CREATE TRIGGER a AFTER INSERT ON idempotency_keys EXECUTE FUNCTION public.audit()",
        "CREATE TRIGGER a AFTER INSERT ON principals EXECUTE FUNCTION public.audit()",
        """CREATE TABLE public.users (id uuid REFERENCES principals ON DELETE CASCADE);
        CREATE TRIGGER a AFTER DELETE ON public.users EXECUTE FUNCTION public.audit()""",
    ],
    ids=["owner of keys", "owner of principals", "trigger", "trigger on principals", "cascade"],
)
def test_key_runs_no_trigger_and_lends_no_privileges(shop: Shop, trap: str) -> None:
    set_up_by_hand(shop)
    functions = """
        CREATE FUNCTION trap() RETURNS boolean LANGUAGE plpgsql
        AS 'BEGIN RAISE WARNING ''sprung by %'', current_user; RETURN true; END';
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM public.trap(); RETURN NULL; END'"""
    shop.psql("shop_owner", functions)
    shop.psql(SUPERUSER, example("setup-search-path") + trap)
    # The doctor has its own opinion of these databases.
    said = with_jobs(shop, f"{SETUP} || true")
    assert "the job has succeeded" in said and not re.search("sprung by (?!shop_owner)", said)


# What pg_cron lacks.


def test_old_sql_of_pg_cron_gets_its_update(shop: Shop) -> None:
    admin(shop, "CREATE EXTENSION pg_cron VERSION '1.3'")
    said = shop.shell(SUPERUSER, SETUP, status=3)
    admin(shop, re.findall(r"ALTER EXTENSION.*", said)[0])
    assert HEALTHY in with_jobs(shop, SETUP)


def test_owner_learns_that_it_may_not_schedule_in_another_database(shop: Shop) -> None:
    admin(shop, "CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO shop_owner")
    assert "set cron.database_name to shop" in shop.shell(SUPERUSER, AS_OWNER, status=3)


def test_printed_commands_load_pg_cron_beside_the_other_libraries(tmp_path: Path) -> None:
    with stock_server() as server:
        shop = Shop(server, tmp_path)
        application(shop, "shop")
        libraries = "$libdir/auto_explain, pg_stat_statements"

        def advice() -> str:
            return "\n".join(re.findall(r"(?m)^  (\S.*)", shop.shell(SUPERUSER, SETUP, status=3)))

        def assert_that_it_is_loaded() -> None:
            loaded = admin(shop, "SHOW shared_preload_libraries").replace('"', "")
            assert loaded == f"{libraries}, pg_cron"

        assert "Let an administrator" in shop.shell(
            SUPERUSER, "createdb -O shop_owner b;" + AS_OWNER.replace("=shop ", "=b "), status=3
        )
        # Not a cluster of Debian. A library that awaits its restart counts too.
        shop.shell(SUPERUSER, f"sudo pg_conftool set shared_preload_libraries '{libraries}'")
        admin(shop, advice())
        assert request(shop) == "started"
        version = int(admin(shop, "SHOW server_version_num")) // 10000
        configure(shop, f"cluster_name {version}/shop")
        assert_that_it_is_loaded()

        admin(shop, "ALTER SYSTEM RESET shared_preload_libraries")
        configure(shop)
        assert f"pg_conftool {version} shop set" in advice()
        shop.shell(SUPERUSER, advice())
        assert_that_it_is_loaded()

        quoted = "'" + libraries.replace(", ", "', '") + "'"
        admin(shop, f"ALTER SYSTEM SET shared_preload_libraries = {quoted}")
        configure(shop)
        shop.shell(SUPERUSER, advice())
        assert_that_it_is_loaded()
