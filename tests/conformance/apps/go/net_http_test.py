"""What is special to the middleware for net/http. run.sh runs this beside middleware_test.py."""
from middleware_test import trial  # noqa: F401 (a fixture)
from rules.own_commits import OWN
from rules.requests import FORM
from script import ORDER
from trial import Trial, expect_fresh, expect_problem


def test_body_that_earlier_code_has_read_is_refused(t: Trial) -> None:
    """Without the body, another form with the same key would get the response of this one."""
    response = t.post(ORDER, OWN, body=b"sku=A", content_type=FORM, headers=[("Parse-Form", "1")])
    expect_problem(response, 500, "internal_error")
    t.expect_nothing_committed()
    assert any("has read the body" in line for line in t.log_lines())


def test_handler_that_writes_nothing_sends_a_200_that_is_not_replayed(t: Trial) -> None:
    """The middleware cannot tell this handler from one whose framework sends an error later."""
    expect_fresh(t.post(ORDER, "/silent"), 200)
    expect_problem(t.post(ORDER, "/silent"), 409, "outcome_unknown")
    t.expect_effects("order")
    assert any("POST /silent" in line and "wrote no response" in line for line in t.log_lines())


def test_handler_that_writes_nothing_sends_no_200_after_a_lost_mark(t: Trial) -> None:
    with t.losing_marks():
        expect_problem(t.post(ORDER, "/silent"), 409, "outcome_unknown")
