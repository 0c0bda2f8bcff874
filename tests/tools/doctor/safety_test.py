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
    for grantee, purpose in ("shop_app", "service"), ("cleaner", "worker"):
        psql(f"SELECT {schema}.idempotency_grant('{grantee}', '{purpose}')", role, database)


def findings(check: str, conninfo: str) -> list[Finding]:
    command = [f"{BUILD}/idempotency-doctor", "--json", "--conninfo", conninfo]
    command += [f"--skip={other}" for other in CHECKS if check not in ("", other)]
    report = subprocess.run(command, stdout=subprocess.PIPE, timeout=120).stdout
    return list(json.loads(report)["findings"])


def problems(check: str = "", conninfo: str = login()) -> list[Finding]:
    found = findings(check, conninfo)
    assert found
    return [one for one in found if one["status"] != "ok"]


def follow(finding: Finding) -> None:
    """Types the remedy, whose lines for the shell come last."""
    lines = finding["remedy"]
    psql("\n".join(line for line in lines if not line.startswith("$ ")))
    logins = [f"CONNINFO={login()}", f"OWNER_CONNINFO={login('shop_owner')}"]
    for command in (line[2:] for line in lines if line.startswith("$ ")):
        command = re.sub(r"\S*/(?=migrations/)", f"{ROOT}/", command)
        run("env", *logins, "sh", "-c", command)


def follow_warning(check: str, text: str) -> None:
    [warning] = problems(check)
    assert warning["status"] == "warning" and text in warning["found"]
    follow(warning)


def record_run(status: str = "succeeded", ago: str = "0", message: str = "") -> None:
    in_postgres(f"""INSERT INTO cron.job_run_details
          (runid, jobid, database, username, command, status, return_message, start_time, end_time)
        SELECT nextval('cron.runid_seq'), jobid, database, username, command, '{status}',
          '{message}', now() - interval '{ago}', now() - interval '{ago}'
        FROM cron.job""")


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
                CREATE ROLE admin LOGIN PASSWORD 'secret' SUPERUSER;
                CREATE ROLE shop_owner LOGIN PASSWORD 'secret';
                CREATE ROLE backup LOGIN PASSWORD 'secret';
                CREATE ROLE shop_app LOGIN PASSWORD 'secret';
                CREATE ROLE cleaner LOGIN PASSWORD 'secret'"""
            run("sudo", "-u", "postgres", "psql", "-c", roles)
            restart()
            in_postgres("CREATE EXTENSION pg_cron")
            yield


@pytest.fixture(autouse=True)
def empty_shop() -> None:
    in_postgres("""TRUNCATE cron.job, cron.job_run_details;
        DROP DATABASE IF EXISTS shop;
        SELECT 'DROP OWNED BY ' || rolname, 'DROP ROLE ' || rolname
        FROM pg_roles WHERE rolname LIKE 'shop_cleaner%' \\gexec
        CREATE DATABASE shop OWNER shop_owner""")


def follow_critical(text: str) -> None:
    [finding] = problems("owner")
    assert finding["status"] == "critical" and text in finding["found"]
    follow(finding)
    assert problems("owner") == []


@pytest.mark.parametrize("how", ["up", "portable"])
def test_tables_of_a_superuser_go_to_idempotency_owner(how: str) -> None:
    install(how)
    psql("REASSIGN OWNED BY idempotency_owner TO admin")
    follow_critical("a superuser owns public.")
    [finding] = findings("owner", login())
    assert finding["found"] == "our tables belong to idempotency_owner"


@pytest.mark.parametrize("installer", ["admin", "shop_owner"])
@pytest.mark.parametrize("part", ["TABLE principals", "ROUTINE idempotency_lookup"])
def test_single_object_of_a_superuser_goes_to_the_tables_owner(installer: str, part: str) -> None:
    install("portable", installer)
    psql(f"ALTER {part} OWNER TO admin")
    follow_critical(f"a superuser owns public.{part.split()[1]}")


@pytest.mark.parametrize(
    "statement, fact",
    [
        ("GRANT idempotency_owner TO backup", "the member backup"),
        ("GRANT pg_read_all_data TO idempotency_owner", "the group pg_read_all_data"),
        ("ALTER ROLE idempotency_owner SUPERUSER", "the right SUPERUSER"),
        ("ALTER ROLE idempotency_owner LOGIN CREATEROLE", "the right CREATEROLE, the right LOGIN"),
    ],
)
def test_idempotency_owner_loses_members_and_rights(statement: str, fact: str) -> None:
    install("up")
    psql(statement)
    follow_critical(fact)


def test_owner_gets_the_schema_back() -> None:
    install("up", schema="ours")
    psql("REVOKE USAGE ON SCHEMA ours FROM PUBLIC, idempotency_owner")
    follow_critical("may not use the schema ours")


def test_code_that_is_attached_to_our_table_does_not_run_as_a_superuser() -> None:
    install("up")
    psql(
        """CREATE FUNCTION is_safe() RETURNS boolean IMMUTABLE LANGUAGE plpgsql
        AS $$BEGIN ASSERT CURRENT_USER <> 'admin', 'I am admin'; RETURN true; END$$""",
        "shop_owner",
    )
    psql("""GRANT CREATE ON SCHEMA public TO idempotency_owner;
        SET ROLE idempotency_owner;
        CREATE INDEX ON idempotency_keys (key) WHERE is_safe()""")
    assert "I am admin" not in str(findings("", login()))


@pytest.mark.parametrize(
    "how, installer, schema, role_of_job",
    [
        ("up", "admin", "idempotency", "admin"),
        ("up", "admin", "public", "cleaner"),
        ("portable", "admin", "public", "cleaner"),
        ("portable", "shop_owner", "public", "cleaner"),
    ],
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
        ("up", "admin", "idempotency_keys", "shop_app"),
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
    follow_warning("owner", f"{grantee} may create triggers on ours.{table},")
    assert problems("owner") == []


def test_privilege_trigger_is_also_taken_from_those_who_got_it_second_hand() -> None:
    install("up", schema="ours")
    psql("GRANT TRIGGER ON ours.idempotency_keys TO shop_app WITH GRANT OPTION")
    psql("GRANT TRIGGER ON ours.idempotency_keys TO backup", "shop_app")
    [warning] = [one for one in problems("owner") if one["found"].startswith("shop_app may")]
    psql("\n".join(warning["remedy"]))
    assert problems("owner") == []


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
    follow_warning("owner", "the trigger audit calls a function of shop_app")
    assert problems("owner") == []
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
    assert problems("owner") == []


def test_triggers_on_the_principals_of_the_application_are_ok() -> None:
    psql("ALTER SCHEMA public OWNER TO admin; CREATE TABLE principals (id uuid PRIMARY KEY)")
    psql("GRANT ALL ON principals TO shop_app")
    add_trigger("shop_app", "principals")
    install("up")
    assert problems("owner") == []


def test_plain_name_of_a_database_finds_the_job(monkeypatch: pytest.MonkeyPatch) -> None:
    install("up", schema="ours")
    schedule("cleaner")
    for name, text in {"PGHOST": "localhost", "PGUSER": "admin", "PGPASSWORD": "secret"}.items():
        monkeypatch.setenv(name, text)
    assert problems("cleanup_job", "shop") == []


def test_readers_are_those_of_this_database_that_can_connect() -> None:
    install("up")
    psql("GRANT shop_app TO backup; REVOKE CONNECT ON DATABASE shop FROM PUBLIC")
    psql("GRANT CONNECT ON DATABASE shop TO shop_app")
    [finding] = findings("grants", login())
    psql("REVOKE shop_app FROM backup")
    assert finding["found"].endswith("besides superusers: backup, shop_app, shop_owner")


def test_owner_without_pg_monitor_finds_its_job_in_another_database() -> None:
    install("portable", "shop_owner")
    schedule("shop_owner")
    in_postgres("GRANT USAGE ON SCHEMA cron TO shop_owner")
    assert problems("cleanup_job", login("shop_owner")) == []


def test_job_without_a_run_is_unknown() -> None:
    install("up")
    schedule("cleaner")
    in_postgres("TRUNCATE cron.job_run_details")
    [finding] = problems("cleanup_job")
    assert finding["status"] == "unknown" and "no run yet" in finding["found"]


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
    psql("""INSERT INTO principals VALUES (gen_random_uuid());
        INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, state, expires_at)
        SELECT id, id, 'a', '', 'completed', now() - interval '1 hour' FROM principals;
        ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY expired_keys ON idempotency_keys TO shop_owner USING (expires_at < now())""")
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
