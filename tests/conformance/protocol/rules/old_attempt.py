"""Nobody waits for an attempt that is older than the wait limit and than a minute."""

from rules import rule
from rules.own_commits import OWN, claim_in_another_process, make_attempt_older
from script import ORDER
from trial import Trial, expect, expect_problem


@rule("own_commits")
def own_retry_does_not_wait_for_an_old_attempt(t: Trial) -> None:
    """A library that waits opens again and again, and each open tries to insert the key."""
    claim_in_another_process(t)
    make_attempt_older(t, "150 seconds")
    with t.counting_opens():
        response = t.post(ORDER, OWN)
    expect_problem(response, 409, "request_in_progress")
    expect(response.header("Retry-After"), "60", "Retry-After")
    expect(t.opens(), 1, "calls of idempotency_open")
