"""A session keeps its plans with a schema for each tenant, and with partitioned keys.

For tenants, the extension runs its statements with a search path of its own. That must not happen
once the application has added something to our tables, because its code may need the caller's path.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable

import psycopg
import pytest
from database_test import Database, Session, database, run, server, threads, value
from harness import wait_until

__all__ = ["database", "server", "threads"]  # fixtures

PRINCIPAL = "00000000-0000-7000-8000-000000000001"
SETUP = f"""
    INSERT INTO principals VALUES ('{PRINCIPAL}');
    CREATE SCHEMA tenant_0; CREATE SCHEMA tenant_1;
    CREATE FUNCTION helper() RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT true';
    -- These two fail unless the search path finds helper().
    CREATE FUNCTION needs_path(anyelement) RETURNS boolean LANGUAGE sql IMMUTABLE
      AS 'SELECT helper()';
    CREATE FUNCTION on_write() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN PERFORM helper(); RETURN NEW; END'"""
KEYS = "ALTER TABLE idempotency_keys"
TRIGGER = "CREATE TRIGGER own BEFORE INSERT OR UPDATE ON {} FOR EACH ROW EXECUTE FUNCTION {}()"
INDEX = "CREATE INDEX own ON idempotency_keys (needs_path(key))"
ADDITIONS = {
    "trigger": TRIGGER.format("idempotency_keys", "on_write"),
    "policy": f"{KEYS} ENABLE ROW LEVEL SECURITY;"
    " CREATE POLICY own ON idempotency_keys USING (needs_path(key))",
    "rule": "CREATE RULE own AS ON DELETE TO idempotency_keys DO ALSO SELECT needs_path(old.key)",
    "constraint": f"{KEYS} ADD CHECK (needs_path(key))",
    "constraint with our name": f"{KEYS} DROP CONSTRAINT idempotency_keys_state_check,"
    " ADD CONSTRAINT idempotency_keys_state_check CHECK (needs_path(state))",
    "default": f"{KEYS} ALTER resource_id SET DEFAULT md5(current_schema())::uuid",
    "column": f"{KEYS} ADD tenant name DEFAULT current_schema()",
    "domain": f"CREATE DOMAIN own AS text CHECK (needs_path(VALUE)); {KEYS} ALTER action TYPE own",
    "index": INDEX,
    "partial index": "CREATE INDEX ON idempotency_keys (expires_at) WHERE needs_path(key)",
    "statistics": "CREATE STATISTICS own ON (needs_path(key)) FROM idempotency_keys",
    "child table": "CREATE TABLE own (CHECK (needs_path(key))) INHERITS (idempotency_keys)",
    "reference to keys": "CREATE TABLE own (principal_id uuid, key uuid,"
    " FOREIGN KEY (principal_id, key) REFERENCES idempotency_keys ON DELETE CASCADE)",
    "trigger on principals": TRIGGER.format("principals", "on_write"),
    "index on principals": "CREATE INDEX ON principals (needs_path(id))",
    "column of principals": "ALTER TABLE principals ADD name text",
    "principals of the application": f"""ALTER TABLE principals RENAME TO ours;
        CREATE TABLE principals (id uuid PRIMARY KEY); INSERT INTO principals TABLE ours;
        DROP TABLE ours CASCADE; {KEYS} ADD FOREIGN KEY (principal_id) REFERENCES principals""",
}
RUNS_UNTIL_A_PLAN_IS_KEPT = 8
NOW = "SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint"
# The context of a plan is named after the first 1,023 bytes of its statement.
INTERVAL_PLANS = """SELECT count(*) FROM pg_backend_memory_contexts
    WHERE name = 'CachedPlanSource' AND ident LIKE 'UPDATE%AND key OPERATOR(pg_catalog.>=)%'"""


def install(database: Database, *folders: str) -> Session:
    run("migrations/migrate", "up", database.conninfo("postgres"))
    for folder in folders:
        run("migrations/migrate", "up", database.conninfo("postgres"), folder)
    session = database.connect()
    session.execute(SETUP)
    return session


def new_key(session: Session, later_by_ms: int = 0) -> str:
    return f"{value(session, NOW) + later_by_ms:012x}{uuid.uuid4().hex[12:]}"


def begin(session: Session, key: str, principal: str = PRINCIPAL) -> str:
    call = f"SELECT outcome FROM idempotency_begin('{principal}', '{key}', 'a', sha256(''))"
    return str(value(session, call))


def complete(session: Session, key: str) -> None:
    session.execute(f"SELECT idempotency_complete('{PRINCIPAL}', '{key}', 204)")


def request(session: Session, key: str | None = None) -> str:
    key = key or new_key(session)
    with session.transaction():
        assert begin(session, key) == "started"
        complete(session, key)
    return key


def serve_tenants(session: Session, requests: int = RUNS_UNTIL_A_PLAN_IS_KEPT) -> None:
    for number in range(requests):
        path = f"tenant_{number % 2}, public"
        session.execute(f"SET search_path = {path}")
        request(session)
        assert value(session, "SHOW search_path") == path


def plans_keys_again(session: Session) -> bool:
    """Whether PostgreSQL still plans a write to the keys after many requests of two tenants."""
    serve_tenants(session)
    return plans_a_write(session, tenants=True)


def plans_during(session: Session, work: Callable[[], object]) -> str:
    plans: list[str] = []

    def note(notice: psycopg.errors.Diagnostic) -> None:
        plans.append(notice.message_detail or "")

    session.add_notice_handler(note)
    session.execute("SET debug_print_plan = on; SET client_min_messages = log")
    work()
    session.execute("RESET debug_print_plan; RESET client_min_messages")
    session.remove_notice_handler(note)
    return "".join(plans)


def plans_a_write(session: Session, tenants: bool = False) -> bool:
    work = (lambda: serve_tenants(session, 2)) if tenants else (lambda: request(session))
    return "MODIFYTABLE" in plans_during(session, work)


def attempt_and_retry(session: Session, status: int) -> None:
    """A request with own commits, and its replay."""
    key, attempt = str(uuid.uuid7()), str(uuid.uuid4())
    facts = {"user": PRINCIPAL, "key": key, "attempt": attempt}
    opening = json.dumps(facts | {"action": "a", "fingerprint": "0" * 64})
    claim = value(session, f"SELECT claim::text FROM idempotency_open('{opening}')")
    session.execute(f"SELECT idempotency_mark('{PRINCIPAL}', '{key}', '{attempt}', true)")
    response = json.dumps({"status": status, "marked": True})
    assert (
        value(session, f"SELECT next FROM idempotency_close('{claim}', '{response}')") == "stored"
    )
    assert value(session, f"SELECT status FROM idempotency_open('{opening}')") == status


def add_later_partitions(session: Session) -> None:
    """PostgreSQL would keep any plan for only two partitions."""
    session.execute("CALL idempotency_cleanup()")
    for months in range(1, 9):
        bounds = [new_key(session, days * 86_400_000) for days in (30 * months, 31 * months)]
        session.execute(
            f"CREATE TABLE later_{months} PARTITION OF idempotency_keys"
            f" FOR VALUES FROM ('{bounds[0]}') TO ('{bounds[1]}')"
        )


@pytest.fixture(scope="module", autouse=True)
def without_shortcut(server: str) -> None:
    """The shortcut has no plans."""
    with psycopg.connect(server) as session:
        folder = session.info.host
        module = run("tests/support/module.sh", "tests/support/audit_hook.cpp", folder).decode()
        session.execute(f"ALTER ROLE postgres SET session_preload_libraries = '{module.strip()}'")


@pytest.fixture
def session(database: Database) -> Session:
    """It has served two tenants already, and found nothing of the application's on the tables."""
    session = install(database)
    serve_tenants(session)
    return session


@pytest.fixture
def partitioned(database: Database) -> Session:
    return install(database, "migrations/partitioned")


@pytest.mark.parametrize("isolation", ["read committed", "serializable"])
def test_tenants_share_the_plans(session: Session, isolation: str) -> None:
    session.execute(f"SET default_transaction_isolation = '{isolation}'")
    assert not plans_keys_again(session)


def test_tenants_share_the_plans_after_idempotency_install(database: Database) -> None:
    session = database.connect()
    session.execute("CREATE EXTENSION pg_idempotency; SELECT idempotency_install()")
    session.execute(f"COMMENT ON TABLE principals IS NULL; {SETUP}")
    assert not plans_keys_again(session)


@pytest.mark.parametrize("addition", ADDITIONS)
def test_an_addition_keeps_the_callers_path(
    database: Database, session: Session, addition: str
) -> None:
    database.connect().execute(ADDITIONS[addition])
    assert plans_keys_again(session)


@pytest.mark.parametrize("isolation", ["repeatable read", "serializable"])
def test_an_addition_counts_in_a_transaction_with_an_older_snapshot(
    database: Database, session: Session, isolation: str
) -> None:
    session.execute(f"BEGIN ISOLATION LEVEL {isolation}; SELECT 1")
    database.connect().execute(ADDITIONS["constraint"])
    request(session)
    session.execute("COMMIT")


def test_an_addition_counts_in_the_middle_of_a_request(session: Session) -> None:
    key = new_key(session)
    with session.transaction():
        begin(session, key)
        session.execute(ADDITIONS["trigger"])
        complete(session, key)


def test_an_addition_counts_again_when_its_removal_is_rolled_back(session: Session) -> None:
    session.execute(INDEX)
    with session.transaction(force_rollback=True):
        session.execute("DROP INDEX own")
        assert not plans_keys_again(session)
    assert plans_keys_again(session)


def test_a_replay_does_not_wait_for_principals(database: Database, session: Session) -> None:
    key = request(session)
    other = database.connect()
    other.execute(f"{KEYS} SET (fillfactor = 90)")  # so that the session examines the tables again
    with other.transaction():
        other.execute("LOCK TABLE principals")
        session.execute("SET lock_timeout = '1s'")
        assert begin(session, key) == "replay"
    assert not plans_keys_again(session)


def test_an_error_in_our_statement_restores_the_callers_path(session: Session) -> None:
    with session.transaction():
        session.execute("SET LOCAL search_path = tenant_0, public")
        with pytest.raises(psycopg.errors.ForeignKeyViolation), session.transaction():
            begin(session, new_key(session), principal=str(uuid.uuid4()))
        assert value(session, "SHOW search_path") == "tenant_0, public"
        request(session)
    assert value(session, "SHOW search_path") == "tenant_1, public"


@pytest.mark.parametrize("isolation", ["read committed", "serializable"])
def test_the_present_partition_keeps_its_plan(partitioned: Session, isolation: str) -> None:
    partitioned.execute(f"SET default_transaction_isolation = '{isolation}'")
    add_later_partitions(partitioned)

    def has_plan() -> bool:
        request(partitioned)
        return not plans_a_write(partitioned)

    wait_until(has_plan, "the session keeps a plan")
    with partitioned.transaction():
        request(partitioned)
        locks = "SELECT count(*) FROM pg_locks WHERE relation = 'later_1'::regclass"
        assert value(partitioned, locks) == 0


@pytest.mark.parametrize("status", [204, 404])
def test_own_commits_keep_their_plans_with_partitions(partitioned: Session, status: int) -> None:
    add_later_partitions(partitioned)

    def has_plans() -> bool:
        plans = plans_during(partitioned, lambda: attempt_and_retry(partitioned, status))
        return "idempotency_keys" not in plans

    wait_until(has_plans, "the session keeps its plans")


def test_keys_at_the_bounds_of_the_interval_are_completed(partitioned: Session) -> None:
    length = 6 * 3_600_000
    start = value(partitioned, NOW) // length * length
    for bound in start, start + length:
        for key in f"{bound - 1:012x}{'f' * 20}", f"{bound:012x}{'0' * 20}":
            assert begin(partitioned, request(partitioned, key)) == "replay"


def wait_for_next_second(session: Session) -> None:
    second = value(session, NOW) // 1000
    wait_until(lambda: value(session, NOW) // 1000 > second, "the interval ends")


def test_a_session_keeps_no_plan_of_a_past_interval(partitioned: Session) -> None:
    request(partitioned)
    assert value(partitioned, INTERVAL_PLANS) == 1
    partitioned.execute("SET idempotency.partition_interval = '1s'")
    for _ in range(3):
        key = new_key(partitioned)
        with partitioned.transaction():
            begin(partitioned, key)
            request(partitioned)
            wait_for_next_second(partitioned)
            complete(partitioned, key)
        assert value(partitioned, INTERVAL_PLANS) == 0


@pytest.mark.parametrize("fails", [False, True])
def test_the_interval_can_end_while_its_plan_runs(partitioned: Session, fails: bool) -> None:
    outer, inner = new_key(partitioned), new_key(partitioned)
    partitioned.execute(f"""CREATE FUNCTION nest() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
          IF new.key = '{outer}' AND new.state = 'completed' THEN
            SET LOCAL idempotency.partition_interval = '1s';
            PERFORM idempotency_begin(new.principal_id, '{inner}', 'a', sha256(''));
            PERFORM idempotency_complete(new.principal_id, '{inner}', 204);
            ASSERT NOT {fails};
          END IF;
          RETURN new;
        END $$; {TRIGGER.format("idempotency_keys", "nest")}""")
    if fails:
        with pytest.raises(psycopg.errors.AssertFailure):
            request(partitioned, outer)
    else:
        assert begin(partitioned, request(partitioned, outer)) == "replay"
    request(partitioned)
    assert value(partitioned, INTERVAL_PLANS) == 1


def test_an_invalid_partition_interval_fails_no_request(database: Database) -> None:
    install(database, "migrations/partitioned")
    request(database.connect(options="-c idempotency.partition_interval=soon"))
