"""The package follows the shared vectors for keys, forms, SQL texts, responses and the log."""

import json
import pathlib

import pytest
from starlette.datastructures import Headers

from pg_idempotency._base import keys
from pg_idempotency._base.log import RequestLog, printable
from pg_idempotency._exchange.messages import HandlerResponse, KeyedRequest, Route, as_page, problem
from pg_idempotency._exchange.messages import facts_of_one_time_secret, request_members
from pg_idempotency._exchange.routes import Rules
from pg_idempotency._exchange.sealed_request import owner_of
from pg_idempotency._fingerprint import forms
from pg_idempotency._fingerprint.fingerprint import Request
from pg_idempotency._own_commits.exchange import TEMPORARY_SQLSTATE
from pg_idempotency._sql.sql_text import Text
from pg_idempotency._transaction.advisory_locks import AdvisoryLocks

VECTORS = pathlib.Path(__file__).resolve().parents[3] / "tests/vectors"
LOG = RequestLog("POST /orders", "a correlation id")


@pytest.fixture(autouse=True)
def empty_tables():
    """These tests need no server."""


def each(file, member):
    vectors = json.loads((VECTORS / f"{file}.json").read_text(encoding="utf-8"))[member]
    names = [vector.get("name") or vector["code"] for vector in vectors]
    return pytest.mark.parametrize("vector", vectors, ids=names)


@each("keys", "derived")
def test_derived_key(vector):
    assert keys.derived_key(*vector["parts"]) == vector["key"]


@each("keys", "users")
def test_user(vector):
    assert keys.checked_user(vector["id"], LOG) == vector["user"]
    assert keys.checked_tenant(vector["tenant"], LOG) == vector["tenant"]
    assert owner_of(vector["user"], vector["tenant"]) == vector["principal"]


@each("keys", "guests")
def test_guest(vector):
    assert keys.checked_guest(vector["id"], LOG) == vector["user"]


@pytest.mark.parametrize("tenant", [[], ["shop"]])
def test_owner_of_a_guest(tenant):
    guest = keys.checked_guest("a session id", LOG)
    assert owner_of(guest, *tenant or [None]) == keys.derived_key("guests", *tenant) + guest


@each("keys", "headers")
def test_key_of_a_header(vector):
    request = KeyedRequest.of(
        Request("POST", "/orders"),
        Rules(),
        user="someone",
        tenant=None,
        header=vector["header"],
        form_keys=[],
        location=None,
        content_length="",
        is_by_script=False,
    )
    assert request_members(Route(LOG.action), request, "id").get("key", "") == vector["key"]


@each("local_state", "settings")
def test_settings_of_a_text(vector):
    text = Text(vector["sql"])
    assert [name for name, is_local in text.settings if is_local] == vector["local"]
    assert text.only_sets == vector["only_sets"]


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT set_config('app.a', coalesce(%s, 'f'), true)",
        "SELECT set_config('app.a', ', false)', true)",
        "SELECT set_config('app.a', name, true) FROM tenants, regions WHERE id IN (1, 2)",
    ],
)
def test_only_the_calls_and_their_third_argument_count(sql):
    assert (Text(sql).settings, Text(sql).only_sets) == ([("app.a", True)], True)


@each("local_state", "locks")
def test_release_of_an_advisory_lock_is_seen(vector):
    """The package asks the server for the locks then, so it does not look for their beginning."""
    sent = []
    AdvisoryLocks(lambda sql: sent.append(sql) or []).before(vector["sql"])
    assert bool(sent) == vector["releases"]


@each("responses", "problems")
def test_problem(vector):
    response = problem(vector["status"], vector["code"], "A detail.", "id")
    assert json.loads(response.body)["title"] == vector["title"]
    assert response.headers.get("Retry-After") == vector["retry_after"]


@each("responses", "pages")
def test_page(vector):
    refusal = problem(409, vector["code"], "A detail.", "id")
    if vector["heading"] is None:
        assert as_page(refusal) == refusal and vector["code"] not in forms.pages
    else:
        assert f"<h1>{vector['heading']}</h1>" in as_page(refusal).body.decode()


@each("responses", "secrets")
def test_secret_does_not_reach_the_server(vector):
    response = HandlerResponse(None, 201, list(vector["headers"].items()), vector["body"].encode())
    facts = facts_of_one_time_secret(response)
    headers = {name.lower(): value for name, value in facts.members.get("headers", {}).items()}
    assert (headers, facts.body) == (vector["passed_headers"], None)
    assert facts.members.get("resource_id") == vector["resource_id"]


@each("log_text", "texts")
def test_text_in_the_log(vector):
    line = printable(vector["text"])
    assert [text for text in vector["kept"] if text not in line] == []
    assert [text for text in vector["escaped"] if text in line] == []


@each("scripts", "requests")
def test_form_of_a_script_is_recognized(vector):
    assert forms.is_by_script(Headers(vector["headers"])) == vector["by_script"]


@each("sql_text", "texts")
def test_transaction_control_is_found(vector):
    text = Text(vector["sql"])
    assert text.begins_transaction == (vector["control"] == "begin")
    assert text.ends_transaction == (vector["control"] in ("commit", "rollback"))


@each("temporary_errors", "errors")
def test_temporary_error(vector):
    assert bool(TEMPORARY_SQLSTATE.fullmatch(vector["sqlstate"])) == vector["temporary"]
