"""What is special to the middleware for net/http. run.sh runs this beside middleware_test.py."""

from middleware_test import trial  # noqa: F401 (a fixture)
from proxy import LOSE_END
from rules.own_commits import OWN, expect_retry_runs
from rules.requests import FORM, upload
from script import ORDER, in_attempts, notice
from trial import Trial, expect_fresh, expect_problem, expect_replay

PARSE_FORM = [("Parse-Form", "1")]


def test_form_that_earlier_code_has_parsed_counts_by_its_fields(t: Trial) -> None:
    first, retry, other = (
        t.post(ORDER, OWN, body=body, content_type=FORM, headers=PARSE_FORM)
        for body in (b"sku=A", b"sku=A", b"sku=B")
    )
    expect_fresh(first)
    expect_replay(retry, first)
    expect_problem(other, 422, "idempotency_key_reuse")


def test_upload_that_earlier_code_has_parsed_counts_by_its_content(t: Trial) -> None:
    uploads = upload("first", b"A"), upload("second", b"A"), upload("first", b"B")
    first, retry, other = (
        t.post(ORDER, OWN, body=body, content_type=content_type, headers=PARSE_FORM)
        for content_type, body in uploads
    )
    expect_fresh(first)
    expect_replay(retry, first)
    expect_problem(other, 422, "idempotency_key_reuse")


def test_handler_that_writes_nothing_sends_a_200_that_is_not_replayed(t: Trial) -> None:
    """The middleware cannot tell this handler from one whose framework sends an error later."""
    expect_fresh(t.post(ORDER, "/silent"), 200)
    expect_problem(t.post(ORDER, "/silent"), 409, "outcome_unknown")
    t.expect_effects("order")
    assert any("POST /silent" in line and "wrote no response" in line for line in t.log_lines())


def test_handler_that_writes_nothing_sends_no_200_after_a_lost_mark(t: Trial) -> None:
    with t.losing_marks():
        expect_problem(t.post(ORDER, "/silent"), 409, "outcome_unknown")


def test_key_is_freed_after_each_reply_to_the_claim_was_lost(t: Trial) -> None:
    """Each of the four tries has claimed and marked the key, but nobody has run."""
    with t.trigger_on_key("claim", in_attempts(4, notice(LOSE_END))):
        expect_problem(t.post(ORDER, OWN), 503, "service_unavailable")
        count = "SELECT count(*) FROM idempotency_keys WHERE key = %s"
        t.wait_until(lambda: t.value(count, t.key) == 0, "a free key")
    expect_retry_runs(t)


def test_empty_tenant_has_the_same_principal_as_in_node_and_python(t: Trial) -> None:
    expect_fresh(t.post(ORDER, OWN, headers=[("Tenant", "")]))
    derive = "SELECT idempotency_key('user', idempotency_key('user', '')::text, %s)"
    stored = t.value("SELECT principal_id FROM idempotency_keys WHERE key = %s", t.key)
    assert stored == t.value(derive, t.user)


def test_tenant_whose_id_is_not_utf8_is_refused(t: Trial) -> None:
    expect_problem(t.post(ORDER, OWN, headers=[("Tenant", "\xff")]), 500, "internal_error")


def test_service_has_had_no_data_race(t: Trial) -> None:
    """build.sh turns the race detector on, and all rules have run before this test."""
    assert [line for line in t.log_lines() if "DATA RACE" in line] == []
