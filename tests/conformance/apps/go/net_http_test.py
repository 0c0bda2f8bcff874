"""What is special to the middleware for net/http. run.sh runs this beside middleware_test.py."""
from middleware_test import trial  # noqa: F401 (a fixture)
from rules.own_commits import OWN
from rules.requests import FORM
from script import ORDER
from trial import Trial, expect_problem


def test_body_that_earlier_code_has_read_is_refused(t: Trial) -> None:
    """Without the body, another form with the same key would get the response of this one."""
    response = t.post(ORDER, OWN, body=b"sku=A", content_type=FORM, headers=[("Parse-Form", "1")])
    expect_problem(response, 500, "internal_error")
    t.expect_nothing_committed()
    assert any("has read the body" in line for line in t.log_lines())
