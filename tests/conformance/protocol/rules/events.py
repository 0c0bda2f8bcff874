"""The events that an alert needs. The service writes each event of its library into its log.

Operators build alerts on these events, so every library reports them alike. Each event has a kind,
a detail, and the response's status, or 500 for an exception. Report failed only once per request.

- The client gets a 4xx because of its key. The kind is refused, and the detail is the problem's
  code, such as request_in_progress or outcome_unknown.
- The client gets a 500 or 503 that the handler did not produce. The kind is failed, and the detail
  is the reason, in your own words.
- An outcome becomes unknown. The kind is failed, and the detail is outcome_unknown.
- You passed marked and close returns watch, but the outcome has not become unknown. The kind is
  failed, and the detail is lost_key.

An outcome becomes unknown in three cases:

- Close returns 409 outcome_unknown.
- The status is a 408 or 5xx that is not temporary, and either close returns send or you passed
  marked without single_commit.
- A mark has committed, and you give up on closing.
"""

import re

from rules import rule, rule_for_both
from rules.log import the_line_about_the_case, without_the_grant
from rules.mark import MARK
from rules.own_commits import OWN, claim_in_another_process, expect_outcome_unknown
from script import ALWAYS, ORDER, THROW, failure, in_attempts, script, sql, write
from trial import Trial, expect, expect_fresh, expect_problem, new_key

EVENT = re.compile(r"conformance event: (\w+) (\d+) ?(.*)")
UNKNOWN = "failed {} outcome_unknown"


class Events:
    """The events since this object was made, each as "KIND STATUS DETAIL"."""

    def __init__(self, t: Trial) -> None:
        self._trial = t
        self._earlier_lines = len(t.log_lines())

    def starting_with(self, text: str) -> list[str]:
        lines = self._trial.log_lines()[self._earlier_lines :]
        events = [" ".join(match.groups()) for match in map(EVENT.search, lines) if match]
        return [event for event in events if event.startswith(text)]

    def expect_once(self, text: str, route: str) -> None:
        self._trial.wait_until(lambda: self.starting_with(text), f'the event "{text}"')
        self.settle(route)
        expect(len(self.starting_with(text)), 1, f'number of the events "{text}"')

    def settle(self, route: str) -> None:
        """A library can report after its response, so this waits for a later request's event."""
        expect_fresh(
            self._trial.post(script(write("later"), status=202), route, key=new_key()), 202
        )
        self._trial.wait_until(lambda: self.starting_with("stored 202"), "a later event")


@rule_for_both("log", "events")
def event_names_a_request_in_progress(t: Trial, route: str) -> None:
    events = Events(t)
    if route == OWN:
        claim_in_another_process(t)
    else:
        t.open_in_another_process("plain")
    expect_problem(t.post(ORDER, route), 409, "request_in_progress")
    events.expect_once("refused 409 request_in_progress", route)
    expect(events.starting_with("failed"), [], "failures")


@rule_for_both("log", "events")
def event_names_a_reused_key(t: Trial, route: str) -> None:
    events = Events(t)
    expect_fresh(t.post(ORDER, route))
    code = t.post(ORDER, route, body=b'{"other": 1}').json()["code"]
    events.expect_once(f"refused 422 {code}", route)


@rule("log", "events", "own_commits")
def own_exception_after_the_mark_is_an_event_before_any_retry(t: Trial) -> None:
    events = Events(t)
    expect(t.post(script(write(), THROW), OWN).status, 500, "status")
    events.expect_once(UNKNOWN.format(500), OWN)


@rule("log", "events", "own_commits")
def own_5xx_after_the_mark_is_an_event_and_so_is_its_retry(t: Trial) -> None:
    events = Events(t)
    expect_fresh(t.post(script(write(), status=502), OWN), 502)
    t.wait_until(lambda: events.starting_with(UNKNOWN.format(502)), "the event of the failure")
    expect_outcome_unknown(t, "order")
    events.expect_once("refused 409 outcome_unknown", OWN)
    expect(events.starting_with("failed"), [UNKNOWN.format(502)], "failures")


@rule("log", "events", "own_commits", "logged_cases", "status_408")
def own_408_after_the_mark_is_an_unknown_outcome(t: Trial) -> None:
    events = Events(t)
    expect_fresh(t.post(script(write(), status=408), OWN), 408)
    expect_outcome_unknown(t, "order")
    events.expect_once(UNKNOWN.format(408), OWN)
    the_line_about_the_case(t, t.user, t.key)


@rule("log", "events", "own_commits", "lost_marks")
def own_lost_mark_is_an_event(t: Trial) -> None:
    events = Events(t)
    with t.losing_marks():
        expect_problem(t.post(script(MARK, write()), OWN), 409, "outcome_unknown")
    events.expect_once(UNKNOWN.format(409), OWN)


@rule("log", "events", "own_commits", "watching", "temporary_statuses")
def own_failure_whose_retry_runs_is_no_unknown_outcome(t: Trial) -> None:
    events = Events(t)
    expect(t.post(script(THROW), OWN, key=new_key()).status, 500, "status")
    expect_fresh(t.post(script(write(), status=503), OWN), 503)
    events.settle(OWN)
    unknown = [event for event in events.starting_with("") if "outcome_unknown" in event]
    expect(unknown, [], "events about an unknown outcome")


@rule("log", "events", "second_attempt")
def conflict_in_each_attempt_is_one_failed_event(t: Trial) -> None:
    events = Events(t)
    expect(t.post(script(sql(in_attempts(ALWAYS, failure("40001"))))).status, 503, "status")
    events.expect_once("failed 503", "/plain")


def add_rule_for_a_failed_claim(status: int, sqlstate: str) -> None:
    @rule_for_both("log", "events", name=f"{status}_of_the_library_is_one_failed_event")
    def test(t: Trial, route: str) -> None:
        events = Events(t)
        with t.trigger_on_key("claim", failure(sqlstate)):
            expect(t.post(ORDER, route).status, status, "status")
        events.expect_once(f"failed {status}", route)


add_rule_for_a_failed_claim(500, "XX000")
add_rule_for_a_failed_claim(503, "53100")


@rule_for_both("log", "events", "grants")
def missing_grant_is_a_failed_event(t: Trial, route: str) -> None:
    events = Events(t)
    with without_the_grant(t, route):
        expect(t.post(ORDER, route).status, 500, "status")
    events.expect_once("failed 500", route)
