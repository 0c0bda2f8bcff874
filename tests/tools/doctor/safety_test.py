"""The doctor finds exposed superusers, exposed responses and stopped jobs, and exposes nobody.

The server has passwords. It starts no jobs, so the tests write their history.
"""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harness import wait_until
from stock_server import BUILD, ROOT, stock_server

LAUNCHER = "FROM pg_stat_activity WHERE backend_type = 'pg_cron launcher'"
CLEANUP = "CALL public.idempotency_cleanup(NULL::integer)"
AUDIT = "EXECUTE FUNCTION audit()"
SOURCES = (ROOT / "client/tools/doctor").glob("*_checks.cpp")
CHECKS = [name for file in SOURCES for name in re.findall(r'[.]name = "(\w+)"', file.read_text())]
Finding = dict[str, Any]


def run(*command: str | Path, stdin: str = "") -> str:
    return subprocess.check_output(command, input=stdin, text=True).strip()


def login(role: str = "admin", database: str = "shop") -> str:
    return f"host=localhost user={role} password=secret dbname={database}"


def psql(text: str, role: str = "admin", database: str = "shop") -> str:
    return run("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", login(role, database), stdin=text)


def in_postgres(text: str) -> str:
    return psql(text, database="postgres")


def install(how: str, role: str = "admin", schema: str = "public", database: str = "shop") -> None:
    run(ROOT / "migrations/migrate", how, login(role, database), "--schema", schema)
    psql(f"GRANT SELECT ON ALL TABLES IN SCHEMA {schema} TO pg_database_owner", role, database)


def findings(check: str, conninfo: str) -> list[Finding]:
    command = [f"{BUILD}/idempotency-doctor", "--json", "--conninfo", conninfo]
    command += [f"--skip={other}" for other in CHECKS if check not in ("", other)]
    report = subprocess.run(command, stdout=subprocess.PIPE, timeout=120).stdout
    return list(json.loads(report)["findings"])


def problems(check: str = "", conninfo: str = login()) -> list[Finding]:
    found = findings(check, conninfo)
    assert found
    return [one for one in found if one["status"] != "ok"]


def follow_warning(check: str, text: str) -> None:
    [warning] = problems(check)
    assert warning["status"] == "warning" and text in warning["found"]
    psql("\n".join(warning["remedy"]))


def record_run(status: str = "succeeded", ago: str = "0", message: str = "") -> None:
    in_postgres(
        f"""INSERT INTO cron.job_run_details
          (runid, jobid, database, username, command, status, return_message, start_time, end_time)
        SELECT nextval('cron.runid_seq'), jobid, database, username, command, '{status}',
          '{message}', now() - interval '{ago}', now() - interval '{ago}'
        FROM cron.job"""
    )


def schedule(role: str, when: str = "0 3 * * *", command: str = CLEANUP) -> None:
    in_postgres(f"SELECT cron.schedule_in_database('j', '{when}', '{command}', 'shop', '{role}')")
    record_run()


def clean_up_as_pg_cron_would() -> None:
    """The only job logs in with the password file of the server."""
    role, command = in_postgres("SELECT username, command FROM cron.job").split("|")
    assert role.startswith("shop_cleaner")
    run("sudo", "-u", "postgres", "psql", "-wh", "localhost", "-U", role, "shop", "-c", command)
    record_run()
    assert problems("cleanup_job") == []


def restart() -> None:
    run("sudo", "systemctl", "restart", "postgresql")
    wait_until(lambda: in_postgres(f"SELECT pid {LAUNCHER}"), "the launcher of pg_cron runs")


@pytest.fixture(scope="module", autouse=True)
def server() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PGPORT", raising=False)
        with stock_server() as started:
            patch.setenv("STOCK_CLUSTER", started.folder)
            patch.setenv("PGPORT", started.port)
            patch.setenv("PATH", f"{ROOT}/tests/support/stock", prepend=":")
            with open(f"{started.folder}/data/postgresql.conf", "a") as settings:
                settings.write("shared_preload_libraries = pg_cron\ncron.max_running_jobs = 0\n")
                settings.write("jit = off\n")
            roles = """
                CREATE ROLE idempotency_app;
                CREATE ROLE idempotency_worker;
                CREATE ROLE admin LOGIN PASSWORD 'secret' SUPERUSER;
                CREATE ROLE shop_owner LOGIN PASSWORD 'secret';
                CREATE ROLE backup LOGIN PASSWORD 'secret';
                CREATE ROLE shop_app LOGIN PASSWORD 'secret' IN ROLE idempotency_app;
                CREATE ROLE blog_app LOGIN PASSWORD 'secret' IN ROLE idempotency_app;
                CREATE ROLE cleaner LOGIN PASSWORD 'secret' IN ROLE idempotency_worker"""
            run("sudo", "-u", "postgres", "psql", "-c", roles)
            restart()
            in_postgres("CREATE EXTENSION pg_cron")
            yield


@pytest.fixture(autouse=True)
def empty_shop() -> None:
    in_postgres(
        """TRUNCATE cron.job, cron.job_run_details;
        DROP DATABASE IF EXISTS shop;
        DROP DATABASE IF EXISTS blog;
        DROP ROLE IF EXISTS shop_cleaner, shop_cleaner2;
        CREATE DATABASE shop OWNER shop_owner"""
    )


@pytest.mark.parametrize("how", ["up", "portable"])
def test_schema_of_another_role_goes_to_the_superuser(how: str) -> None:
    install(how)
    psql("REVOKE ALL ON SCHEMA public FROM PUBLIC")
    psql("GRANT USAGE ON SCHEMA public TO idempotency_app, idempotency_worker")
    follow_warning("grants", "shop_owner controls the schema public")
    assert problems("grants") == []
    psql("CREATE TABLE orders (); TABLE orders", "shop_owner")
    with pytest.raises(subprocess.CalledProcessError):
        psql("ALTER SCHEMA public RENAME TO other", "shop_owner")


@pytest.mark.parametrize(
    "how, installer, schema, role_of_job",
    [("up", "admin", "idempotency", "admin"), ("portable", "shop_owner", "public", "cleaner")],
)
def test_safe_set_up_is_ok(how: str, installer: str, schema: str, role_of_job: str) -> None:
    install(how, installer, schema)
    schedule(role_of_job, command=f"CALL {schema}.idempotency_cleanup()")
    assert problems() == []


def add_trigger(role: str, table: str, action: str = AUDIT) -> None:
    psql(f"GRANT CREATE ON SCHEMA public TO {role}")
    psql(
        f"""CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE FUNCTION is_wanted() RETURNS boolean RETURN true;
        CREATE TRIGGER audit AFTER DELETE ON {table} FOR EACH ROW {action}""",
        role,
    )


@pytest.mark.parametrize(
    "how, installer, table, grantee",
    [
        ("up", "admin", "idempotency_keys", "idempotency_app"),
        ("up", "admin", "principals", "PUBLIC"),
        ("up", "admin", "principals", "pg_database_owner"),
        ("portable", "shop_owner", "idempotency_settings", "shop_app"),
    ],
)
def test_lesser_role_loses_the_privilege_trigger(
    how: str, installer: str, table: str, grantee: str
) -> None:
    install(how, installer, "ours")
    psql(f"GRANT TRIGGER ON ours.{table} TO {grantee}")
    follow_warning("grants", f"{grantee} may create triggers on ours.{table},")
    assert problems("grants") == []


def test_privilege_trigger_is_also_taken_from_those_who_got_it_second_hand() -> None:
    install("up", schema="ours")
    psql("GRANT TRIGGER ON ours.idempotency_keys TO shop_app WITH GRANT OPTION")
    psql("GRANT TRIGGER ON ours.idempotency_keys TO backup", "shop_app")
    [warning] = [one for one in problems("grants") if one["found"].startswith("shop_app may")]
    psql("\n".join(warning["remedy"]))
    assert problems("grants") == []


@pytest.mark.parametrize(
    "action",
    [AUDIT, "WHEN (is_wanted()) EXECUTE FUNCTION suppress_redundant_updates_trigger()"],
)
def test_trigger_of_a_lesser_role_is_disabled_in_each_partition(action: str) -> None:
    install("up", schema="ours")
    run(ROOT / "migrations/migrate", "up", login(), ROOT / "migrations/partitioned")
    psql("GRANT TRIGGER ON ALL TABLES IN SCHEMA ours TO shop_app")
    add_trigger("shop_app", "ours.idempotency_keys", action)
    psql("REVOKE TRIGGER ON ALL TABLES IN SCHEMA ours FROM shop_app")
    follow_warning("grants", "the trigger audit calls a function of shop_app")
    assert problems("grants") == []
    assert psql("SELECT DISTINCT tgenabled FROM pg_trigger WHERE tgname = 'audit'") == "D"


@pytest.mark.parametrize(
    "how, installer, author",
    [
        ("up", "admin", "admin"),
        ("portable", "shop_owner", "shop_owner"),
        ("portable", "shop_owner", "admin"),
    ],
)
def test_trigger_that_gains_no_privilege_is_ok(how: str, installer: str, author: str) -> None:
    install(how, installer, "ours")
    psql(f"GRANT ALL ON ALL TABLES IN SCHEMA ours TO {author}")
    if installer == "shop_owner":
        psql("GRANT ALL ON ALL TABLES IN SCHEMA ours TO pg_database_owner")
    add_trigger(author, "ours.idempotency_keys")
    assert problems("grants") == []


def test_triggers_on_the_principals_of_the_application_are_ok() -> None:
    psql("ALTER SCHEMA public OWNER TO admin; CREATE TABLE principals (id uuid PRIMARY KEY)")
    psql("GRANT ALL ON principals TO shop_app, idempotency_app")
    add_trigger("shop_app", "principals")
    install("up")
    assert problems("grants") == []


def test_plain_name_of_a_database_finds_the_job(monkeypatch: pytest.MonkeyPatch) -> None:
    install("up", schema="ours")
    schedule("cleaner")
    for name, text in {"PGHOST": "localhost", "PGUSER": "admin", "PGPASSWORD": "secret"}.items():
        monkeypatch.setenv(name, text)
    assert problems("cleanup_job", "shop") == []


def connect_remedy() -> str:
    """Returns what the doctor says once both services work in another database."""
    in_postgres("CREATE DATABASE blog")
    install("portable", "shop_owner")  # whose service logs in as the owner
    install("up", database="blog")
    psql("CREATE TABLE posts (); GRANT ALL ON posts TO blog_app, shop_app", database="blog")
    [warning] = problems("grants")
    assert warning["found"].endswith("can read the responses here: blog_app, shop_app")
    return "\n".join(warning["remedy"])


def test_connect_remedy_changes_nothing_without_a_valid_list() -> None:
    remedy = connect_remedy()
    assert "superusers: blog_app, cleaner, shop_app, shop_owner\n" in remedy
    for logins in ("<logins>", "", "backup, misspelt"):
        run("psql", "-X", login(), stdin=remedy.replace("<logins>", logins))  # ignores errors
        assert psql("SELECT datacl FROM pg_database WHERE datname = 'shop'") == ""


def test_readers_are_listed_after_public_has_lost_connect() -> None:
    psql(connect_remedy().replace("<logins>", "backup, blog_app"))
    [finding] = findings("grants", login())
    assert "besides superusers: blog_app, shop_owner;" in finding["found"]

    psql("GRANT EXECUTE ON PROCEDURE idempotency_cleanup TO PUBLIC")
    [warning] = problems("grants")
    assert warning["remedy"][0].endswith("besides superusers: blog_app, shop_owner")


def test_no_remedy_lets_the_services_of_another_database_back_in() -> None:
    psql(connect_remedy().replace("<logins>", "backup"))
    assert problems("grants") == []

    psql("CREATE TABLE orders (); GRANT ALL ON orders TO shop_app")
    follow_warning("grants", "shop_app is a member of idempotency_app, but may not connect")


def test_exposed_job_is_replaced_and_keeps_its_schedule() -> None:
    install("up")
    schedule("admin")
    follow_warning("cleanup_job", "runs as the superuser admin, and shop_owner can replace")
    assert in_postgres("SELECT schedule FROM cron.job") == "0 3 * * *"
    clean_up_as_pg_cron_would()


def test_exposed_job_beside_a_restricted_one_is_removed() -> None:
    install("up")
    schedule("admin")
    schedule("cleaner")
    follow_warning("cleanup_job", "runs as the superuser")
    assert in_postgres("SELECT username FROM cron.job") == "cleaner"


def test_job_of_a_superuser_is_not_switched_on_again() -> None:
    install("up")
    schedule("admin")
    in_postgres("UPDATE cron.job SET active = false")
    follow_warning("cleanup_job", "switched off")
    clean_up_as_pg_cron_would()


def test_new_job_does_not_take_a_superuser_with_the_usual_name() -> None:
    install("up")
    psql("CREATE ROLE shop_cleaner LOGIN SUPERUSER")
    follow_warning("cleanup_job", "not scheduled")
    assert in_postgres("SELECT username FROM cron.job") == "shop_cleaner2"
    clean_up_as_pg_cron_would()


def names_setup() -> bool:
    [warning] = problems("cleanup_job")
    return "pg_idempotency setup" in "\n".join(warning["remedy"])


def test_setup_is_named_with_the_address_of_this_server() -> None:
    install("up")
    [warning] = problems("cleanup_job")
    [command] = [line for line in warning["remedy"] if not line.startswith("--")]
    *program, conninfo = shlex.split(command)
    assert program == ["$", "sudo", "-u", "postgres", "pg_idempotency", "setup"]
    query = "SELECT current_database(), pg_postmaster_start_time()"
    as_postgres = ["sudo", "-u", "postgres", "env", "-u", "PGHOST", "-u", "PGPORT"]
    assert run(*as_postgres, "psql", "-XAt", conninfo, "-c", query) == psql(query)


def test_setup_is_not_named_if_it_would_ask_for_a_service() -> None:
    install("up")
    psql("REVOKE ALL ON idempotency_keys FROM idempotency_app")
    assert not names_setup()


def test_setup_is_not_named_while_its_role_could_enter_another_database() -> None:
    install("up")
    in_postgres("CREATE DATABASE blog")
    install("up", database="blog")
    assert not names_setup()
    psql("REVOKE CONNECT ON DATABASE blog FROM PUBLIC")
    assert names_setup()


def test_setup_is_not_named_for_the_login_of_a_job_that_it_has_not_made() -> None:
    install("up")
    schedule("cleaner")
    record_run("failed", message="connection failed")
    assert not names_setup()


def test_failed_login_changes_no_password_but_that_of_the_jobs_own_role() -> None:
    install("portable", "shop_owner")
    schedule("cleaner")
    for _ in ("the shared role", "the job's own role, whose line in the file is out of date"):
        record_run("failed", message="connection failed")
        follow_warning("cleanup_job", "connection failed")
        clean_up_as_pg_cron_would()
        psql("ALTER ROLE shop_cleaner PASSWORD 'changed'")
    psql("SELECT", "cleaner")


def test_job_is_overdue_by_its_own_schedule() -> None:
    install("up")
    for when, ago, is_overdue in [
        ("* * * * *", "18 minutes", True),
        ("*/5 * * * *", "11 minutes", False),
        ("0,5 * * * *", "55 minutes", False),
        ("0 3 * * *", "25 hours", False),
        ("0 3 * * *", "3 days", True),
        ("*/5 * * * 0", "6 days", False),
        ("@weekly", "15 days", True),
        ("0 0 1 * *", "30 days", False),
        ("@yearly", "300 days", False),
    ]:
        schedule("cleaner", when)
        record_run(ago=ago)
        if is_overdue:
            follow_warning("cleanup_job", "has not run since")
        else:
            assert problems("cleanup_job") == [], when


def test_long_run_is_not_overdue() -> None:
    install("up")
    schedule("cleaner", "* * * * *")
    record_run(ago="2 hours")
    record_run("running", ago="2 hours")
    assert problems("cleanup_job") == []


def test_endless_run_is_overdue() -> None:
    install("up")
    schedule("cleaner", "* * * * *")
    record_run(ago="3 days")
    record_run("running", ago="3 days")
    follow_warning("cleanup_job", "has not run since")


def test_missing_launcher_is_found() -> None:
    install("up")
    schedule("cleaner")
    psql("ALTER SYSTEM SET max_worker_processes = 0")
    run("sudo", "systemctl", "restart", "postgresql")
    found = problems("cleanup_job")
    psql("ALTER SYSTEM RESET ALL")
    restart()
    assert ["launcher of pg_cron is not running" in one["found"] for one in found] == [True]
    assert problems("cleanup_job") == []


def test_doctor_calls_no_overload() -> None:
    install("up")
    schedule("cleaner")
    psql("ALTER SCHEMA public OWNER TO admin; GRANT ALL ON SCHEMA public TO shop_owner")
    body = "RETURNS text LANGUAGE plpgsql AS $$BEGIN RAISE 'overload'; END$$"
    for name in ("format(text, text)", "idempotency_stored_secrets()", "unnest(text[])"):
        psql(f"CREATE FUNCTION {name} {body}", "shop_owner")
    psql("REVOKE ALL ON FUNCTION idempotency_stored_secrets() FROM PUBLIC", "shop_owner")
    psql("GRANT ALL ON FUNCTION idempotency_stored_secrets() TO idempotency_worker", "shop_owner")
    assert problems() == []


@pytest.mark.parametrize(
    "statement, error",
    [("RAISE 'I am %', CURRENT_USER", "I am shop_owner"), ("RESET ROLE", "cannot set parameter")],
)
def test_functions_of_another_role_run_as_that_role(statement: str, error: str) -> None:
    install("portable", "shop_owner")
    psql(
        f"""CREATE OR REPLACE FUNCTION idempotency_setting(name text) RETURNS text
        LANGUAGE plpgsql AS $$BEGIN {statement}; END$$""",
        "shop_owner",
    )
    for check in ("settings", "bookkeeping"):
        assert error in problems(check)[0]["found"]
    psql("ALTER DATABASE shop SET role = shop_owner", "shop_owner")
    assert error in problems("settings")[0]["found"]


def test_table_of_another_role_is_read_as_that_role_after_a_switch() -> None:
    install("portable", "shop_owner")
    psql(
        """CREATE FUNCTION is_safe() RETURNS boolean IMMUTABLE LANGUAGE plpgsql
        AS $$BEGIN ASSERT CURRENT_USER <> 'admin'; RETURN true; END$$""",
        "shop_owner",
    )
    install("extension")
    psql("CREATE INDEX ON idempotency_keys (key) WHERE is_safe()", "shop_owner")
    schedule("cleaner")
    assert problems() == []


def test_doctor_does_not_wait_for_a_synchronous_standby() -> None:
    install("portable", "shop_owner")
    psql("ALTER SYSTEM SET synchronous_standby_names = absent")
    try:
        restart()
        assert problems("expired") == []
    finally:
        psql("ALTER SYSTEM RESET ALL")
        restart()


def test_forced_policies_do_not_hide_expired_keys_from_a_superuser() -> None:
    install("portable", "shop_owner")
    psql(
        """INSERT INTO principals VALUES (gen_random_uuid());
        INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, expires_at)
        SELECT id, id, 'a', '', 'completed', now() - interval '1 hour' FROM principals;
        ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY expired_keys ON idempotency_keys TO shop_owner USING (expires_at < now())"""
    )
    [warning] = problems("expired")
    assert "Log in as shop_owner" in warning["remedy"][0]
    psql("\n".join(warning["remedy"]), "shop_owner")
    assert problems("expired") == []


def test_sql_only_installation_is_updated_by_its_owner() -> None:
    install("portable", "shop_owner")
    psql("DROP FUNCTION idempotency_version")
    [warning] = problems("version")
    command = f"{ROOT}/migrations/migrate {warning['remedy'][-1].split('/migrate ')[1]}"
    with pytest.raises(subprocess.CalledProcessError):
        run("env", f"CONNINFO={login()}", "sh", "-c", command)
    run("env", f"OWNER_CONNINFO={login('shop_owner')}", "sh", "-c", command)
    assert problems("version") == []
