"""What the middleware for Go and for Java has to do besides the rules of the conformance program.

run.sh starts the service, and names it in SERVICE_URL and SERVICE_LOG.
"""

import contextlib
import os
import re
import urllib.parse
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from check import connect
from proxy import FORBIDDEN, LOSE_END
from rules.events import Events
from rules.log import our_schema, the_line_about_the_case, the_line_with, without_the_grant
from rules.own_commits import OWN, expect_outcome_unknown, expect_retry_runs, let_takeover_time_pass
from rules.requests import FORM, upload
from script import JSON, ORDER, THROW, action, failure, in_attempts, notice, script, write
from trial import Target, Trial, expect_fresh, expect_problem, expect_replay

BODY_LIMIT = 1 << 20


@pytest.fixture(name="t")
def trial() -> Iterator[Trial]:
    url, log = urllib.parse.urlsplit(os.environ["SERVICE_URL"]), Path(os.environ["SERVICE_LOG"])
    with connect("dbname=test") as database, connect("dbname=test") as rival:
        with contextlib.closing(Trial(Target([url], database, rival, 60, log))) as opened:
            yield opened


def test_body_above_the_limit_gets_413_and_spends_nothing(t: Trial) -> None:
    expect_problem(t.post(ORDER, OWN, body=b"a" * (BODY_LIMIT + 1)), 413, "content_too_large")
    expect_fresh(t.post(ORDER, OWN, body=b"a" * BODY_LIMIT))
    t.expect_effects("order")


def test_request_and_response_can_be_empty(t: Trial) -> None:
    first = t.post(script(write(), status=204, headers=[], body=b""), OWN, body=b"")
    expect_fresh(first, 204)
    expect_replay(t.post(ORDER, OWN, body=b""), first)


def test_key_has_the_format_that_the_database_has_chosen(t: Trial) -> None:
    expect_problem(t.post(ORDER, OWN, key="order-1"), 400, "validation_failed")


def test_required_key_without_a_user_gets_401(t: Trial) -> None:
    route = "/own/required"
    events = Events(t)
    for _ in range(2):
        expect_problem(t.post(ORDER, route, user=""), 401, "unknown_principal")
    t.expect_effects()
    assert "exclude" in the_line_with(t, route, "gets a 401").lower()
    assert len(events.starting_with("refused 401 unknown_principal")) == 2
    expect_fresh(t.post(ORDER, route, user="", key=""))


def test_derived_keys_can_be_computed_from_the_stored_key(t: Trial) -> None:
    purposes = ["charge", "", "1:a", "Zo\u00eb \U0001f600"]
    derive = script(*(action("key", purpose) for purpose in purposes))
    derived = t.post(derive, OWN, headers=[("Tenant", "north")]).json()
    query = """SELECT idempotency_key(principal_id::text, key::text, %s)::text
               FROM idempotency_keys WHERE key = %s"""
    assert derived == [t.value(query, purpose, t.key) for purpose in purposes]


@pytest.mark.parametrize("missing", [{"key": ""}, {"user": ""}])
def test_unprotected_requests_share_no_derived_key(t: Trial, missing: dict[str, Any]) -> None:
    derive = script(action("key", "charge"))
    [first], [second] = (t.post(derive, OWN, **missing).json() for _ in range(2))
    assert uuid.UUID(first) != uuid.UUID(second)


def test_handler_can_read_the_body(t: Trial) -> None:
    assert t.post(script(action("take", "sku")), OWN, body=b'{"sku": "A"}').json() == ["A"]


def test_form_counts_as_it_was_sent(t: Trial) -> None:
    first = t.post(ORDER, OWN, body=b"sku=A", content_type=FORM)
    expect_replay(t.post(ORDER, OWN, body=b"sku=A", content_type=FORM), first)
    other = t.post(ORDER, OWN, body=b"sku=B", content_type=FORM)
    expect_problem(other, 422, "idempotency_key_reuse")


def test_upload_counts_without_its_boundary(t: Trial) -> None:
    uploads = upload("first", b"\xff"), upload("second", b"\xff"), upload("first", b"\xfe")
    first, retry, other = (t.post(ORDER, OWN, content_type=a, body=b) for a, b in uploads)
    expect_replay(retry, first)
    expect_problem(other, 422, "idempotency_key_reuse")


def test_cookie_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy(OWN)
    cookie = f"session={FORBIDDEN.decode()}"
    first = t.post(script(write(), headers=[*JSON, ("Set-Cookie", cookie)]), OWN)
    replay = t.post(ORDER, OWN)
    expect_replay(replay, first)
    assert (first.header("Set-Cookie"), replay.header("Set-Cookie")) == (cookie, None)


def test_header_of_earlier_middleware_belongs_to_each_request(t: Trial) -> None:
    first, replay = (t.post(ORDER, OWN, headers=[("Token", token)]) for token in "ab")
    expect_replay(replay, first)
    assert (first.header("Token"), replay.header("Token")) == ("a", "b")


def test_failure_without_a_write_has_an_unknown_outcome(t: Trial) -> None:
    expect_fresh(t.post(script(THROW), OWN), 500)
    expect_outcome_unknown(t)


def test_handler_runs_once_after_a_lost_reply_to_the_mark(t: Trial) -> None:
    with t.trigger_on_key("mark", in_attempts(1, notice(LOSE_END))):
        expect_fresh(t.post(ORDER, OWN))
    t.expect_effects("order")


def test_refusal_after_a_lost_mark_has_no_header_of_the_handler(t: Trial) -> None:
    own = [("Location", "/orders/1"), ("Content-Encoding", "gzip"), ("Set-Cookie", "order=1")]
    with t.losing_marks():
        response = t.post(script(write(), headers=[*JSON, *own]), OWN, headers=[("Token", "a")])
    expect_problem(response, 409, "outcome_unknown")
    assert [response.header(name) for name, _ in own] == [None] * len(own)
    assert response.header("Token") == "a"


def test_database_that_refuses_the_claim_gives_503(t: Trial) -> None:
    with t.trigger_on_key("claim", failure("53100")):
        response = t.post(ORDER, OWN)
    expect_problem(response, 503, "service_unavailable")
    assert response.header("Retry-After") == "1"
    expect_retry_runs(t)


def test_lost_mark_is_logged_as_a_case(t: Trial) -> None:
    with t.losing_marks():
        expect_problem(t.post(ORDER, OWN), 409, "outcome_unknown")
    the_line_about_the_case(t, t.user, t.key)


def test_close_in_the_background_reports_a_lost_key(t: Trial) -> None:
    events = Events(t)
    outage = "SELECT pg_terminate_backend(pg_backend_pid()) WHERE session_user = 'service'"
    with t.trigger_on_key("close", outage):
        expect_fresh(t.post(ORDER, OWN))
        let_takeover_time_pass(t)
        t.value("SELECT idempotency_resolve(%s, %s, 200, '[]')", t.user, t.key)
    events.expect_once("failed 201 lost_key", OWN)
    [line] = [line for line in t.log_lines() if "lost its key" in line and t.key in line]
    assert f'principal_id {t.user}, key {t.key}, user "{t.user}"' in line


def test_line_about_a_case_quotes_and_shortens_its_user(t: Trial) -> None:
    user = 'a"\tb' + "c" * 300
    expect_fresh(t.post(script(THROW), OWN, user=user), 500)
    principal = t.value("SELECT idempotency_key('user', %s)", user)
    line = the_line_about_the_case(t, principal, t.key)
    assert re.search(r'user "a(\\"\\t|\?\?)bc{196}"$', line)


def test_schema_without_usage_is_logged_as_a_missing_grant(t: Trial) -> None:
    """PostgreSQL then says that the functions do not exist."""
    schema = our_schema(t)
    earlier_lines = len(t.log_lines())
    with without_the_grant(t, OWN) as grant:
        t.execute(f"REVOKE USAGE ON SCHEMA {schema} FROM PUBLIC")
        response = t.post(ORDER, OWN)
    try:
        expect_problem(response, 500, "internal_error")
        assert grant in "".join(t.log_lines()[earlier_lines:])
        expect_fresh(t.post(ORDER, OWN))
    finally:
        t.execute(f"GRANT USAGE ON SCHEMA {schema} TO PUBLIC")


def test_key_without_a_user_is_left_alone_and_logged(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(t.post(ORDER, OWN, user=""))
    t.expect_effects("order", "order")
    assert any("POST /own" in line and "no user" in line for line in t.log_lines())


def test_get_is_left_alone(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(t.post(ORDER, OWN, method="GET"))
