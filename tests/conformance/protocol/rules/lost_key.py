"""Close shows that a request's rows may be wrong, so the library has to tell the operator.

Either a failover has lost a write, or an operator has settled a key whose handler was still alive.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from rules import rule
from rules.events import Events
from rules.log import the_line_about_the_case
from rules.mark import MARK
from rules.own_commits import OWN, claim_in_another_process, let_takeover_time_pass, retry
from script import GATE, script, write
from trial import Trial, expect, expect_fresh, expect_problem

NEEDS = ("log", "events", "own_commits", "lost_marks", "logged_cases", "lost_keys")


def is_open_case(t: Trial) -> bool:
    return bool(t.value("SELECT true FROM idempotency_unknown_outcomes() WHERE key = %s", t.key))


def expect_report(t: Trial, events: Events, detail: str) -> None:
    words = {"outcome_unknown": "unknown outcome", "lost_key": "lost its key"}
    the_line_about_the_case(t, t.user, t.key, words[detail])

    def details() -> list[str]:
        """A library can also report that a try of its close has failed."""
        reasons = [event.split(" ", 2)[2] for event in events.starting_with("failed")]
        return [reason for reason in reasons if reason in words]

    t.wait_until(details, "a failed event")
    events.settle(OWN)
    expect(details(), [detail], "details of the failed events")
    expect(is_open_case(t), detail == "outcome_unknown", "the key is an open case")


@contextmanager
def handler_that_seems_dead(t: Trial, refusal: str) -> Iterator[None]:
    """The handler writes after the block, and its client has to get a 409 with this code."""
    with t.closed_gate():
        slow = t.start(script(MARK, GATE, write()), OWN)
        t.wait_at_gate()
        let_takeover_time_pass(t)
        yield
    expect_problem(slow.response(), 409, refusal)


def release(t: Trial) -> None:
    expect(t.value("SELECT idempotency_release(%s, %s)", t.user, t.key), True, "the release")


@rule(*NEEDS)
def own_sent_success_whose_write_was_lost_is_a_case(t: Trial) -> None:
    events = Events(t)
    with t.losing_marks(), t.outage_after_a_lost_mark():
        expect_fresh(t.post(script(write()), OWN))
    expect_report(t, events, "outcome_unknown")
    expect_problem(retry(t), 409, "outcome_unknown")


@rule(*NEEDS, "watching")
def own_loss_of_the_only_commit_is_reported(t: Trial) -> None:
    events = Events(t)
    with t.losing_marks():
        expect_problem(t.post(script(write()), OWN), 409, "request_in_progress")
    expect_report(t, events, "lost_key")


@rule(*NEEDS)
def own_handler_that_outlives_its_release_is_a_case(t: Trial) -> None:
    events = Events(t)
    with handler_that_seems_dead(t, "outcome_unknown"):
        release(t)
    expect_report(t, events, "outcome_unknown")
    expect_problem(retry(t), 409, "outcome_unknown")


@rule(*NEEDS)
def own_handler_that_outlives_its_retry_is_reported(t: Trial) -> None:
    events = Events(t)
    with handler_that_seems_dead(t, "request_in_progress"):
        release(t)
        # The handler's own process may keep a retry waiting.
        close = """SELECT next FROM idempotency_close(%s, '{"status": 201}', '["retry"]')"""
        expect(t.value(close, claim_in_another_process(t)), "stored", "next in the other process")
    expect_report(t, events, "lost_key")
    expect(events.starting_with("failed 409"), ["failed 409 lost_key"], "failures")
    expect(retry(t).json(), ["retry"], "body of the replay")


@rule(*NEEDS)
def own_handler_that_outlives_its_resolve_is_reported(t: Trial) -> None:
    events = Events(t)
    with handler_that_seems_dead(t, "request_in_progress"):
        t.value("""SELECT idempotency_resolve(%s, %s, 200, '["settled"]')""", t.user, t.key)
    expect_report(t, events, "lost_key")
    expect(retry(t).json(), ["settled"], "body of the replay")
