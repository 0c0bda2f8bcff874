"""An open case stays until it is settled, and no other key does."""

from __future__ import annotations

import time
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from psycopg.errors import InsufficientPrivilege
from shop import INSTALLATIONS, Shop, run, server_with_releases

DAY = 24 * 60 * 60
BLOCKED = "send", "outcome_unknown"
CASE = "principal_id, key, created_at"
NOTE_CALLERS = """
    CREATE TABLE callers (name text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.callers VALUES (CURRENT_USER); RETURN NULL; END';
    CREATE TRIGGER note AFTER UPDATE ON idempotency_keys EXECUTE FUNCTION note()"""


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with server_with_releases() as conninfo:
        yield conninfo


@pytest.fixture(scope="module", params=INSTALLATIONS)
def template(server: str, request: pytest.FixtureRequest) -> Shop:
    installed = Shop(server)
    installed.migrate(request.param)
    return installed


@pytest.fixture
def shop(template: Shop) -> Shop:
    return Shop(template.server, template.name)


def new_key(days_ago: int = 0) -> str:
    milliseconds = int((time.time() - days_ago * DAY) * 1000)
    return str(uuid.UUID(f"{milliseconds:012x}70008{uuid.uuid4().hex[-15:]}"))


def crash(shop: Shop, days_ago: int = 0) -> Any:
    """Returns the claim of a handler that has written, and has not responded."""
    _, claim = shop.open(new_key(days_ago))
    shop.mark(claim)
    return claim


def fail(shop: Shop, days_ago: int = 0) -> Any:
    claim = crash(shop, days_ago)
    shop.close(claim, 500)
    return claim


def days_left(shop: Shop, claim: Any) -> int | None:
    """None if the key never expires."""
    days = shop.sql(
        """SELECT round(extract(epoch FROM nullif(expires_at, 'infinity') - now()) / %s)
        FROM idempotency_keys WHERE key = %s""",
        DAY,
        claim["key"],
    )
    return None if days is None else int(days)


def let_pass(shop: Shop, interval: str) -> None:
    shop.sql(f"""UPDATE idempotency_keys SET created_at = created_at - interval '{interval}',
        expires_at = expires_at - interval '{interval}'""")


def test_only_cases_outlive_the_cleanup(shop: Shop) -> None:
    cases = [fail(shop), crash(shop), shop.open(new_key(), mark_first=True)[1]]
    _, lost_mark = shop.open(new_key())
    shop.close(lost_mark, 201, marked=True)
    _, other_effect = shop.open(new_key())
    shop.close(other_effect, 500, has_effect=True)
    _, late_write = shop.open(new_key())
    shop.close(late_write, 500)
    shop.mark(late_write)
    cases += [lost_mark, other_effect, late_write]

    shop.open(new_key())
    shop.close(crash(shop), 201)
    shop.close(crash(shop), 201, incomplete=True)
    _, write_after_404 = shop.open(new_key())
    shop.close(write_after_404, 404, incomplete=True)
    shop.mark(write_after_404)
    assert days_left(shop, write_after_404) == 1

    let_pass(shop, "400 days")
    shop.sql("CALL idempotency_cleanup()")
    left = shop.sql("SELECT array_agg(key::text) FROM idempotency_keys")
    assert sorted(left) == sorted(claim["key"] for claim in cases)
    assert [shop.open(key) for key in left] == [BLOCKED] * len(cases)
    with shop.connect() as session:
        counted = session.execute("SELECT cases, first_expiry FROM idempotency_open_cases()")
        assert counted.fetchall() == [(len(cases), None)]


def test_a_resolved_case_gets_its_ttl_until_it_is_reopened(shop: Shop) -> None:
    claim = fail(shop)
    shop.sql(f"SELECT idempotency_resolve_case({CASE}, 204) FROM idempotency_keys")
    assert days_left(shop, claim) == 1
    shop.sql(f"SELECT idempotency_reopen_case({CASE}) FROM idempotency_keys")
    assert days_left(shop, claim) is None


def test_a_reopened_case_gets_the_limit(shop: Shop) -> None:
    claim = fail(shop)
    shop.sql(f"SELECT idempotency_resolve_case({CASE}, 204) FROM idempotency_keys")
    shop.configure("unknown_outcome_ttl", "30 days")
    shop.sql(f"SELECT idempotency_reopen_case({CASE}) FROM idempotency_keys")
    assert days_left(shop, claim) == 30


def test_a_limit_applies_to_new_cases(shop: Shop) -> None:
    earlier = crash(shop)
    shop.configure("unknown_outcome_ttl", "30 days")
    shop.close(earlier, 500)
    _, lost_mark = shop.open(new_key())
    shop.close(lost_mark, 201, marked=True)
    limited = [fail(shop), crash(shop), shop.open(new_key(), mark_first=True)[1], lost_mark]
    assert [days_left(shop, claim) for claim in (earlier, *limited)] == [None, 30, 30, 30, 30]
    assert shop.sql("SELECT first_expiry > now() + '29 days' FROM idempotency_open_cases()")

    assert shop.sql("SELECT idempotency_prolong_cases('60 days')") == 3
    assert [days_left(shop, claim) for claim in (earlier, limited[0])] == [None, 60]

    shop.configure("unknown_outcome_ttl", "Never")
    assert days_left(shop, fail(shop)) is None


def test_a_redirect_before_a_case_expires_unless_it_is_prolonged(shop: Shop) -> None:
    redirect = crash(shop)
    shop.close(redirect, 307, headers={"Location": "/new"})
    _, followed = shop.open(redirect["key"], action="new", fingerprint="cd" * 32, mark_first=True)
    shop.close(followed, 500)
    assert (days_left(shop, redirect), days_left(shop, followed)) == (1, None)
    shop.sql("SELECT idempotency_prolong_cases('30 days')")
    assert (days_left(shop, redirect), days_left(shop, followed)) == (30, None)


def test_a_mark_that_is_taken_back_lets_the_key_expire(shop: Shop) -> None:
    """The reply to the first claim was lost. A trigger shows the row before it is replaced."""
    _, claim = shop.open(new_key(), mark_first=True)
    shop.sql(
        """CREATE TABLE deleted AS SELECT expires_at FROM idempotency_keys LIMIT 0;
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO public.deleted VALUES (OLD.expires_at); RETURN NULL; END';
        CREATE TRIGGER note AFTER DELETE ON idempotency_keys FOR EACH ROW EXECUTE FUNCTION note()"""
    )
    assert shop.open(claim["key"], mark_first=True, attempt=claim["attempt"])[0] == "run"
    assert shop.sql("SELECT expires_at < now() + '2 days' FROM deleted")


def test_cases_do_not_crowd_responses_out_of_the_search_for_secrets(shop: Shop) -> None:
    fail(shop)
    shop.sql("""ALTER TABLE idempotency_keys SET (fillfactor = 10);
        INSERT INTO idempotency_keys
        SELECT principal_id, gen_random_uuid(), repeat('a', 700), request_sha256, state,
          response_status, response_body, resource_id, created_at, expires_at
        FROM idempotency_keys, generate_series(1, 80000);
        INSERT INTO idempotency_keys
        SELECT id, gen_random_uuid(), 'login' || n, '', 'completed', 200,
          '{"access_token": "k8Jw3nQx7Lp2Vb9Zr4Tm6Yc1Hd5Fs0Ga"}', NULL, now(), now() + '1 day'
        FROM principals, generate_series(1, 5) AS n""")
    found = "SELECT count(*) FROM idempotency_stored_secrets(100) WHERE action LIKE 'login%'"
    assert shop.sql(found) == 5


@pytest.fixture
def old_shop(server: str) -> Shop:
    """Has the SQL-only installation of 1.11, because the extension does not serve that version."""
    old = Shop(server)
    old.install_1_11("portable")
    return old


def with_installation(old_shop: Shop, installation: str) -> Shop:
    """Returns a database of 1.11 with that installation, and with the keys of old_shop."""
    shop = Shop(old_shop.server)
    shop.install_1_11(installation)
    tables = "--table=principals", "--table=idempotency_keys"
    rows = run("pg_dump", "--data-only", *tables, old_shop.conninfo())
    run("psql", "-Xq", "--set=ON_ERROR_STOP=1", shop.conninfo(), stdin=rows)
    return shop


@pytest.mark.parametrize("installation", INSTALLATIONS)
def test_the_update_keeps_the_cases_that_exist(old_shop: Shop, installation: str) -> None:
    shop = old_shop
    failed, crashed, finished = fail(shop), crash(shop), crash(shop)
    shop.close(finished, 201, incomplete=True)
    timed_out = crash(shop)
    shop.close(timed_out, 408)
    let_pass(shop, "10 minutes")
    claims = failed, crashed, timed_out, finished, crash(shop)
    shop = with_installation(old_shop, installation)
    assert [days_left(shop, claim) for claim in claims] == [1] * 5

    shop.migrate("up")
    assert [days_left(shop, claim) for claim in claims] == [None, None, None, 1, 1]

    shop.sql("UPDATE idempotency_keys SET expires_at = now() + '2 days'")
    shop.sql("SELECT idempotency_install()")
    assert days_left(shop, failed) == 2


@pytest.mark.parametrize("installation", INSTALLATIONS)
def test_the_update_respects_a_limit(old_shop: Shop, installation: str) -> None:
    old_shop.configure("unknown_outcome_ttl", "30 days")
    claim = fail(old_shop)
    shop = with_installation(old_shop, installation)
    shop.configure("unknown_outcome_ttl", "30 days")
    shop.migrate("up")
    assert days_left(shop, claim) == 30


def test_the_update_finds_cases_under_forced_row_security(server: str) -> None:
    shop = Shop(server)
    Shop(server).install_1_11("portable")  # which creates the roles of that version
    shop.install_1_11("portable", user=shop.name)
    claim = fail(shop)
    shop.sql("ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    shop.migrate("up", user=shop.name)
    assert days_left(shop, claim) is None
    assert shop.sql("SELECT relforcerowsecurity FROM pg_class WHERE relname = 'idempotency_keys'")


def test_the_update_runs_a_trigger_of_the_owner_as_that_owner(old_shop: Shop) -> None:
    fail(old_shop)
    shop = with_installation(old_shop, "extension")
    shop.sql(f"ALTER TABLE idempotency_keys OWNER TO {shop.name}")
    shop.sql(NOTE_CALLERS, user=shop.name)
    shop.sql("ALTER EXTENSION pg_idempotency UPDATE")
    assert shop.sql("SELECT array_agg(name) FROM callers") == [shop.name]


@pytest.mark.parametrize("installation", INSTALLATIONS)
def test_the_update_runs_no_trigger_as_a_superuser(old_shop: Shop, installation: str) -> None:
    claim = fail(old_shop)
    shop = with_installation(old_shop, installation)
    shop.sql(f"GRANT ALL ON idempotency_keys TO {shop.name}")
    shop.sql(NOTE_CALLERS, user=shop.name)
    shop.migrate("up")
    assert days_left(shop, claim) is None
    assert shop.sql("SELECT count(*) FROM callers") == 0


def test_only_who_has_the_privileges_of_an_owner_can_run_as_that_owner(server: str) -> None:
    shop = Shop(server)
    shop.migrate("extension")
    with pytest.raises(InsufficientPrivilege, match="must be the owner"):
        shop.sql("SELECT idempotency_run_as_owner('pg_class', 'SELECT')", user=shop.name)


@pytest.fixture
def partitioned(server: str) -> Shop:
    shop = Shop(server)
    shop.migrate("extension")
    shop.migrate("up", "migrations/partitioned")
    shop.sql(f"""DROP TABLE idempotency_keys_first;
        CREATE TABLE idempotency_keys_past PARTITION OF idempotency_keys
        FOR VALUES FROM ('{new_key(20)}') TO ('{new_key(5)}');
        ALTER TABLE idempotency_keys_past OWNER TO idempotency_owner""")
    return shop


def clean_up_twice(shop: Shop) -> None:
    """The first cleanup deletes the expired keys, and the second drops their partition."""
    for _ in range(2):
        shop.sql("CALL idempotency_cleanup()")


def test_the_cleanup_moves_cases_out_of_an_old_partition(partitioned: Shop) -> None:
    shop = partitioned
    claim = fail(shop, days_ago=10)
    shop.close(crash(shop, days_ago=10), 201)
    clean_up_twice(shop)
    assert shop.sql("SELECT count(*) FROM idempotency_keys_past") == 2

    let_pass(shop, "10 days")
    shop.sql(
        """ALTER TABLE idempotency_keys ADD size int GENERATED ALWAYS AS (length(action)) STORED,
        ALTER CONSTRAINT idempotency_keys_principal_id_fkey DEFERRABLE INITIALLY DEFERRED"""
    )
    rows = "SELECT array_agg(k::text) FROM {} AS k WHERE state = 'in_progress'"
    before = shop.sql(rows.format("idempotency_keys_past"))
    clean_up_twice(shop)
    assert shop.sql("SELECT to_regclass('idempotency_keys_past')") is None
    assert shop.sql(rows.format("idempotency_keys_default")) == before
    assert shop.open(claim["key"]) == BLOCKED


def test_more_than_100_cases_keep_their_partition(partitioned: Shop) -> None:
    fail(partitioned, days_ago=10)
    partitioned.sql("""INSERT INTO idempotency_keys_past
        SELECT principal_id, (left(key::text, 24) || lpad(n::text, 12, '0'))::uuid, action,
          request_sha256, state, response_status, response_body, resource_id, created_at, expires_at
        FROM idempotency_keys_past, generate_series(1, 100) AS n""")
    clean_up_twice(partitioned)
    assert partitioned.sql("SELECT count(*) FROM idempotency_keys_past") == 101
