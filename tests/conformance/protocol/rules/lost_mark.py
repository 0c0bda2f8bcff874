"""A crash or a failover loses a commit that the library has seen succeed, and the mark with it.

A trigger plays that loss by keeping the mark out of the row. The handler's write stays, so that a
test can see how often the handler has run.
"""

from rules import rule
from rules.mark import MARK
from rules.own_commits import OWN, expect_outcome_unknown, expect_retry_runs
from script import Action, commit, hook, script, sql, write
from trial import Trial, expect_problem


def expect_refusal(t: Trial, code: str, *actions: Action) -> None:
    with t.losing_marks():
        expect_problem(t.post(script(*actions), OWN), 409, code)


@rule("own_commits", "lost_marks", "watching")
def own_retry_runs_if_the_only_commit_was_lost(t: Trial) -> None:
    expect_refusal(t, "request_in_progress", sql("SELECT 1"), write())
    expect_retry_runs(t, "order")


@rule("own_commits", "lost_marks", "transactions")
def own_write_after_a_lost_commit_is_not_repeated(t: Trial) -> None:
    expect_refusal(t, "outcome_unknown", commit(write()), write("receipt"))
    expect_outcome_unknown(t, "order", "receipt")


@rule("own_commits", "lost_marks")
def own_effect_before_a_lost_commit_is_not_repeated(t: Trial) -> None:
    expect_refusal(t, "outcome_unknown", MARK, write())
    expect_outcome_unknown(t, "order")


@rule("own_commits", "lost_marks")
def own_effect_after_a_lost_commit_is_not_repeated(t: Trial) -> None:
    expect_refusal(t, "outcome_unknown", write(), MARK)
    expect_outcome_unknown(t, "order")


@rule("own_commits", "lost_marks", "hooks")
def own_hook_is_dropped_after_a_lost_commit(t: Trial) -> None:
    expect_refusal(t, "outcome_unknown", write(), hook())
    t.expect_effects_after_hooks("order", route=OWN)
