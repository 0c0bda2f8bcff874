"""A slow handler loses its connection. A time limit may have cut it off, and would do so again."""

from proxy import FORBIDDEN, LOSE_REPLY
from rules import rule
from script import COUNT, KILL_AT_COMMIT, KILL_SESSION, RANDOM
from script import failure, in_attempts, notice, script, sql, step, write
from trial import LONG_ATTEMPT_SECONDS, Trial, expect_fresh, expect_problem, expect_replay

PAUSE = f"pg_sleep({1.1 * LONG_ATTEMPT_SECONDS})"
SLOW = sql(f"SELECT {PAUSE}")
LOSE_THE_REPLY = sql(notice(LOSE_REPLY))


def expect_only_one_run(t: Trial, handler: str, route: str = "/plain") -> None:
    expect_problem(t.post(handler, route), 503, "service_unavailable")
    t.expect_attempts(1)
    t.expect_nothing_committed()


@rule("time_limits")
def slow_handler_whose_session_is_killed_does_not_run_again(t: Trial) -> None:
    expect_only_one_run(t, script(COUNT, write(), SLOW, sql(KILL_SESSION)))
    expect_fresh(t.post())


@rule("time_limits", "proxy")
def slow_handler_whose_connection_is_cut_does_not_run_again(t: Trial) -> None:
    """No SQLSTATE arrives, as after the time limit of a pooler."""
    t.expect_proxy()
    expect_only_one_run(t, script(COUNT, write(), SLOW, sql(f"SELECT '{FORBIDDEN.decode()}'")))


@rule("time_limits")
def slow_handler_whose_commit_is_killed_does_not_run_again(t: Trial) -> None:
    expect_only_one_run(t, script(COUNT, write(), SLOW, sql(KILL_AT_COMMIT)))


@rule("time_limits", "steps")
def slow_step_whose_session_is_killed_does_not_run_again(t: Trial) -> None:
    handler = script(step("charge", COUNT, write(), SLOW, sql(KILL_SESSION)))
    expect_only_one_run(t, handler, "/steps")


@rule("time_limits", "proxy")
def slow_handler_gets_its_response_after_a_lost_reply_to_commit(t: Trial) -> None:
    t.expect_proxy()
    first = t.post(script(COUNT, write(), RANDOM, SLOW, LOSE_THE_REPLY))
    expect_fresh(first)
    expect_replay(t.post(), first)
    t.expect_effects("order")
    t.expect_attempts(1)


@rule("time_limits", "second_attempt")
def slow_handler_runs_again_after_a_conflict(t: Trial) -> None:
    slow_conflict = f"SELECT {PAUSE}; {failure('40001')}"
    expect_fresh(t.post(script(write(), sql(in_attempts(1, slow_conflict)))))
    t.expect_effects("order")
    t.expect_attempts(2)


@rule("time_limits")
def slow_open_whose_session_is_killed_is_tried_again(t: Trial) -> None:
    with t.trigger_on_key("claim", in_attempts(1, f"SELECT {PAUSE}; {KILL_SESSION}")):
        expect_fresh(t.post(script(write())))
    t.expect_effects("order")
