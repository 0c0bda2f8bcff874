"""A handler that responds by throwing. That response counts as if the handler had returned it."""

from rules import rule, rule_for_both
from rules.own_commits import OWN, expect_retry_runs
from script import action, script, write
from trial import Trial, expect, expect_fresh, expect_replay


@rule_for_both("thrown_redirects")
def thrown_redirect_keeps_the_write_and_is_replayed(t: Trial, route: str) -> None:
    handler = script(write(), action("redirect", "/thanks"))
    first = t.post(handler, route)
    expect_fresh(first, 303)
    t.expect_effects("order")
    replay = t.post(handler, route)
    expect_replay(replay, first)
    expect(replay.header("Location"), first.header("Location"), "Location")
    t.expect_effects("order")


@rule("own_commits", "thrown_errors")
def own_thrown_429_lets_the_retry_run(t: Trial) -> None:
    expect_fresh(t.post(script(write(), action("refuse", "429")), OWN), 429)
    expect_retry_runs(t, "order")
