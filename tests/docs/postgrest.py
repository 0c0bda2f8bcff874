#!/usr/bin/env python3
"""Runs client/examples/recipes/postgrest.sql behind a stand-in, with the roles of PostgREST
and the default privileges of Supabase. Prints a line per test.
"""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
import traceback
import uuid
from collections.abc import Callable
from typing import Any

import psycopg

from postgrest_stand_in import Response, request

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/support"))
from excerpt import excerpt
from harness import Wait
from stock_server import SUPERUSER, Shop, stock_server

FILE = "client/examples/recipes/postgrest.sql"
RECIPE = (ROOT / FILE).read_text()
INSTALL = excerpt(FILE, "migrations/migrate")
# The role owner is not a superuser, as on a managed server.
INSTALLATIONS = {
    "SQL-only": ("owner", INSTALL),
    "extension": ("postgres", INSTALL.replace("portable", "up")),
}
ROLES = """
    CREATE ROLE anon NOINHERIT;
    CREATE ROLE authenticated;
    CREATE ROLE authenticator LOGIN PASSWORD 'secret' NOINHERIT IN ROLE anon, authenticated;
    CREATE ROLE owner LOGIN PASSWORD 'secret';
    ALTER ROLE postgres PASSWORD 'secret'"""
APPLICATION = """
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated;
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO anon, authenticated;
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON SEQUENCES TO anon, authenticated;
    CREATE TABLE orders (
      id serial, sku text, quantity integer CHECK (quantity > 0),
      made_by name DEFAULT CURRENT_USER,
      customer text DEFAULT current_setting('request.jwt.claims', true)::json ->> 'sub');
    ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
    CREATE POLICY allowed ON orders TO authenticated USING (sku <> 'forbidden')"""
# Operations that do what the one on the page does not.
OPERATIONS = """
    CREATE FUNCTION respond(status integer, headers text, body json) RETURNS json
    LANGUAGE plpgsql AS $$
    DECLARE
      result json := keyed.claim(json_build_array(status, headers, body));
    BEGIN
      IF result IS NOT NULL THEN RETURN result; END IF;
      INSERT INTO orders (sku) VALUES ('A');
      PERFORM set_config('response.status', status::text, true),
        set_config('response.headers', headers, true);
      RETURN keyed.store(body);
    END $$;
    CREATE FUNCTION forget_to_store() RETURNS json LANGUAGE sql AS $$
      SELECT keyed.claim('[]');
      INSERT INTO orders (sku) VALUES ('A') RETURNING to_json(orders) $$;
    CREATE FUNCTION order_twice() RETURNS json LANGUAGE sql AS $$
      SELECT create_order('A', 1);
      SELECT create_order('A', 1) $$"""


def sql(statement: str, user: str | None = None) -> list[tuple[Any, ...]]:
    with psycopg.connect(autocommit=True, user=user) as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


def home() -> str:
    """The schema of the installation."""
    return str(sql("SELECT schemaname FROM pg_tables WHERE tablename = 'idempotency_keys'")[0][0])


def new_key() -> str:
    random = uuid.uuid4().hex
    return str(uuid.UUID(f"{time.time_ns() // 10**6:012x}7{random[:3]}8{random[:15]}"))


def wait_for_blocked(sessions: int) -> None:
    wait = Wait(f"{sessions} sessions wait for a lock")
    while sql("SELECT count(*) FROM pg_locks WHERE NOT granted") != [(sessions,)]:
        wait.pause()


class User:
    """A user whom the database has not seen yet, with a key."""

    def __init__(self, name: str | None = None) -> None:
        self.claims = {"role": "authenticated", "sub": name or str(uuid.uuid4())}
        self.key: str | None = new_key()

    def call(self, call: str, **options: Any) -> Response:
        return request(self.claims, f"/rpc/{call.split('(')[0]}", call, self.key, **options)

    def order(self, sku: str = "A", quantity: int = 1, **options: Any) -> Response:
        return self.call(f"create_order(sku := '{sku}', quantity := {quantity})", **options)

    def orders(self) -> int:
        return len(sql(f"SELECT id FROM orders WHERE customer = '{self.claims['sub']}'"))


TESTS: list[Callable[[], None]] = []
test = TESTS.append


@test
def a_new_user_orders_once_whatever_the_id_is() -> None:
    for user in User(), User("auth0|42"):
        first, retry = user.order(), user.order()
        assert (first.status, first.is_replay) == (200, False), first
        assert (retry.status, retry.is_replay, retry.text) == (200, True, first.text), retry
        assert user.orders() == 1


@test
def a_request_without_a_key_runs_each_time() -> None:
    user = User("user_42")
    user.key = None
    assert [user.order().status, user.order().status, user.orders()] == [200, 200, 2]
    assert sql("SELECT create_order('by hand', 1) ->> 'sku'") == [("by hand",)]


@test
def an_operation_keeps_its_role_and_its_policies() -> None:
    assert User().order().json["made_by"] == "authenticated"
    assert User().order("forbidden").status == 403


@test
def a_wrong_key_is_refused() -> None:
    user = User()
    user.order()
    for reuse in user.order(quantity=2), user.call("respond(200, '[]', '1')"):
        assert (reuse.status, reuse.json["code"]) == (422, "idempotency_key_reuse"), reuse
    for user.key in "", "not a key":
        assert (user.order().status, user.order().json["code"]) == (400, "validation_failed")
    assert user.orders() == 1


@test
def a_user_who_cannot_be_added_gets_no_success() -> None:
    sql(f"""
        CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER skip BEFORE INSERT ON {home()}.principals
        FOR EACH ROW EXECUTE FUNCTION skip()""")
    response = User().order()
    sql("DROP FUNCTION skip CASCADE")
    assert response.status == 500, response


@test
def a_key_needs_a_user() -> None:
    for claims in {"role": "anon"}, {"role": "authenticated"}, {"role": "authenticated", "sub": ""}:
        response = request(claims, "/rpc/create_order", "create_order('A', 1)", new_key())
        assert response.status == 401, response


@test
def concurrent_retries_get_the_first_response() -> None:
    user = User()
    retries: list[concurrent.futures.Future[Response]] = []
    with concurrent.futures.ThreadPoolExecutor(4) as pool:

        def retry() -> None:
            patient = {"lock_timeout": "1h"}
            retries.extend(pool.submit(user.order, role_settings=patient) for _ in range(4))
            wait_for_blocked(4)

        first = user.order(before_commit=retry)
    assert {(r.result().status, r.result().text) for r in retries} == {(200, first.text)}
    assert user.orders() == 1


@test
def a_retry_whose_wait_ends_can_try_again() -> None:
    user = User()
    retries = []

    def retry() -> None:
        for limit in "idempotency.wait_timeout", "lock_timeout", "statement_timeout":
            retries.append(user.order(role_settings={limit: "100ms"}))

    first = user.order(before_commit=retry)
    assert [response.status for response in retries] == [409, 409, 500], retries
    assert retries[0].json["code"] == "request_in_progress"
    assert ("Retry-After", "1") in retries[0].headers
    assert (user.order().text, user.orders()) == (first.text, 1)


@test
def a_final_status_is_replayed() -> None:
    for status, body in (201, """'{"b": 1,"a": 2}'"""), (204, "NULL"), (409, "'[]'"), (404, "NULL"):
        user, call = User(), f"respond({status}, NULL, {body})"
        first, retry = user.call(call), user.call(call)
        assert (first.status, retry.status, retry.text) == (status, status, first.text), retry
        assert ("Content-Type", "application/json") in retry.headers, retry
        assert retry.is_replay and user.orders() == 1
        user.key = None
        assert user.call(call).status == status


@test
def headers_are_replayed_except_for_cookies() -> None:
    lines = [("Location", "/orders"), ("Link", "<a>"), ("link", "<b>"), ("set-cookie", "id=secret")]
    user, call = User(), f"respond(303, '{json.dumps([dict([line]) for line in lines])}', '1')"
    first, retry = user.call(call), user.call(call)
    assert (first.status, first.headers) == (303, lines), first
    assert retry.status == 303 and {lines[0], ("Link", "<a>, <b>")} < set(retry.headers), retry
    assert "secret" not in str(retry)


@test
def another_status_rolls_back() -> None:
    for status, sent in (401, 401), (429, 429), (503, 503), (307, 500):
        user = User()
        response = user.call(f"""respond({status}, '[{{"Retry-After": "3"}}]', '[1]')""")
        assert (response.status, response.json["details"]) == (sent, "[1]"), response
        assert response.headers == [("Retry-After", "3")] and user.orders() == 0
        assert user.order().status == 200


@test
def an_error_leaves_the_key_free() -> None:
    errors = {
        "create_order('A', 0)": "23514",
        "forget_to_store()": "IK002",
        "order_twice()": "PT500",
    }
    for call, code in errors.items():
        user = User()
        response = user.call(call)
        assert (response.json["code"], user.orders()) == (code, 0), response
        assert user.order().status == 200


@test
def two_users_can_have_the_same_key() -> None:
    first, second = User(), User()
    second.key = first.key
    first.order()
    assert second.order().json["customer"] == second.claims["sub"]


@test
def no_token_reaches_the_keys() -> None:
    user = User()
    first = user.order()
    schema, principal, key = home(), f"'{user.claims['sub']}'", f"'{user.key}'"
    statements = [
        f"SELECT response_body FROM {schema}.idempotency_keys",
        f"UPDATE {schema}.idempotency_keys SET response_body = '1'",
        f"DELETE FROM {schema}.idempotency_keys",
        f"DELETE FROM {schema}.principals",
        f"SELECT {schema}.idempotency_find_request({principal}, {key})",
        f"SELECT {schema}.idempotency_begin({principal}, {key}, 'a', sha256(''))",
        f"SELECT {schema}.idempotency_save_final({principal}, {key}, 'a', sha256(''), 400)",
        f"SELECT {schema}.idempotency_configure('key_ttl', '1 second')",
    ]
    for role in "anon", "authenticated":
        for statement in statements:
            try:
                sql(f"SET ROLE {role}; {statement}", user="authenticator")
            except psycopg.errors.InsufficientPrivilege:
                continue
            raise AssertionError(f"{role} can run {statement}")
    assert user.order().text == first.text


@test
def the_functions_are_closed_to_others() -> None:
    functions = sql("""
        SELECT proconfig, has_function_privilege('public', oid, 'EXECUTE'),
          has_function_privilege('anon', oid, 'EXECUTE')
        FROM pg_proc WHERE pronamespace = 'keyed'::regnamespace""")
    assert functions == [([f"search_path={home()}, pg_temp"], False, False)] * 2, functions


def new_database(owner: str, command: str) -> None:
    os.environ.update(PGUSER="postgres", PGDATABASE="postgres")
    sql("DROP DATABASE IF EXISTS shop (FORCE)")
    sql(f"CREATE DATABASE shop OWNER {owner}")
    os.environ.update(PGUSER=owner, PGDATABASE="shop")
    sql(APPLICATION)
    done = subprocess.run(command, shell=True, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def follow_the_hint(recipe: str) -> None:
    """The recipe has to refuse a database in which tokens can reach the keys."""
    try:
        sql(recipe)
    except psycopg.errors.RaiseException as error:
        sql(str(error.diag.message_hint).removeprefix("Run: "), user="postgres")
    else:
        raise AssertionError("the recipe has accepted open tables")


def install(owner: str, command: str) -> None:
    new_database(owner, command)
    if "--schema" not in command:
        sql("GRANT ALL ON ALL TABLES IN SCHEMA public TO anon, authenticated")
        follow_the_hint(RECIPE)
    for block in RECIPE, excerpt(FILE, "CREATE FUNCTION create_order"), OPERATIONS:
        sql(block)


def the_recipe_needs_an_installation() -> None:
    new_database("owner", "true")
    with contextlib.suppress(psycopg.errors.NoDataFound):
        sql(RECIPE)
    assert sql("SELECT to_regnamespace('keyed')") == [(None,)]


def passes(place: str, function: Callable[..., None], *arguments: str) -> bool:
    try:
        function(*arguments)
    except Exception:
        print(f"not ok {place}: {function.__name__}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok {place}: {function.__name__}", flush=True)
    return True


def in_public(command: str) -> str:
    return command.replace(" --schema idempotency", "")


def run_tests() -> list[bool]:
    results = [passes("empty database", the_recipe_needs_an_installation)]
    for kind, (owner, own_schema) in INSTALLATIONS.items():
        for place, command in (kind, own_schema), (f"{kind} in public", in_public(own_schema)):
            results.append(passes(place, install, owner, command))
            results += [passes(place, function) for function in TESTS]
    return results


def main() -> None:
    os.chdir(ROOT)
    with stock_server() as server, tempfile.TemporaryDirectory() as folder:
        shop = Shop(server, pathlib.Path(folder))
        shop.psql(SUPERUSER, ROLES, "postgres")
        os.environ.update(shop.environment("postgres"), PGPASSWORD="secret", PGDATABASE="postgres")
        sys.exit(not all(run_tests()))


main()
