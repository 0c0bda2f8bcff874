"""What a library does after an error: a test for each row of decisions.json, and some more."""

import json
from pathlib import Path

from proxy import FORBIDDEN
from rules import rule
from script import ALWAYS, COUNT, action, at_commit, failure, in_attempts, script, sql, write
from trial import Trial, expect, expect_fresh

VECTORS = Path(__file__).resolve().parents[3] / "vectors" / "decisions.json"
DECISIONS = json.loads(VECTORS.read_text())["decisions"]


def add_decision(name: str, sqlstate: str | None, attempts: int, status: int) -> None:
    needs = [] if sqlstate else ["proxy"]
    if attempts > 1:
        needs.append("second_attempt")
    statement = failure(sqlstate) if sqlstate else f"SELECT '{FORBIDDEN.decode()}'"

    @rule(*needs, name="decision_" + name.replace(" ", "_").replace("-", "_"))
    def test(t: Trial) -> None:
        response = t.post_with_short_attempts(attempts, script(COUNT, write(), sql(statement)))
        expect_fresh(response, status)
        expect(response.header("Retry-After"), "1" if status == 503 else None, "Retry-After")
        t.expect_attempts(attempts)
        t.expect_nothing_committed()


for decision in DECISIONS:
    add_decision(decision["name"], decision["sqlstate"], decision["attempts"], decision["status"])


@rule("second_attempt")
def fourth_attempt_can_succeed(t: Trial) -> None:
    expect_fresh(t.post(script(write(), sql(in_attempts(3, failure("40001"))))))
    t.expect_effects("order")


@rule("second_attempt")
def conflict_during_commit_runs_again(t: Trial) -> None:
    expect_fresh(t.post(script(write(), at_commit(in_attempts(1, failure("40001"))))))
    t.expect_effects("order")
    t.expect_attempts(2)


@rule("second_attempt")
def new_attempt_gets_the_request_as_it_was_sent(t: Trial) -> None:
    handler = script(action("take", "sku"), sql(in_attempts(1, failure("40001"))))
    response = t.post(handler, body=b'{"sku": "A"}')
    expect((response.status, response.json()), (201, ["A"]), "response")


@rule()
def message_of_an_error_does_not_count(t: Trial) -> None:
    message = "40P01: deadlock detected, could not serialize access, connection lost"
    expect_fresh(t.post(script(sql(in_attempts(ALWAYS, failure("23505", message))))), 500)
    t.expect_attempts(1)


@rule("causes", "second_attempt")
def wrapped_conflict_runs_again(t: Trial) -> None:
    expect_fresh(t.post(script(write(), action("wrap", in_attempts(1, failure("40P01"))))))
    t.expect_effects("order")
