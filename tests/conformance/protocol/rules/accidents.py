"""Killed sessions, lost replies, a real deadlock, and many copies of one request."""

from proxy import LOSE_REPLY
from rules import rule
from script import COUNT, GATE, JSON, KILL_SESSION, RANDOM
from script import at_commit, hook, in_attempts, notice, script, sql, write
from trial import POOL_SIZE, Failure, Trial
from trial import expect, expect_fresh, expect_problem, expect_replay, new_key

LOSE_FIRST_REPLY = sql(in_attempts(1, notice(LOSE_REPLY)))


@rule("second_attempt")
def killed_session_runs_again(t: Trial) -> None:
    handler = script(write(), sql(in_attempts(1, KILL_SESSION)))
    expect_fresh(t.post_with_short_attempts(2, handler))
    t.expect_effects("order")
    t.expect_attempts(2)


@rule("second_attempt")
def session_killed_during_commit_runs_again(t: Trial) -> None:
    handler = script(write(), at_commit(in_attempts(1, KILL_SESSION)))
    expect_fresh(t.post_with_short_attempts(2, handler))
    t.expect_effects("order")
    t.expect_attempts(2)


@rule("proxy")
def lost_reply_to_commit_gets_the_first_response(t: Trial) -> None:
    t.expect_proxy()
    headers = JSON + [("Set-Cookie", "a=1")]
    first = t.post(script(write(), RANDOM, LOSE_FIRST_REPLY, headers=headers))
    expect_fresh(first)
    expect((first.header("Set-Cookie") or "").split(";")[0], "a=1", "cookie")
    expect_replay(t.post(), first)
    t.expect_effects("order")
    t.expect_attempts(1)


@rule("proxy", "hooks")
def hook_runs_after_a_lost_reply_to_commit(t: Trial) -> None:
    t.expect_proxy()
    t.post(script(write(), hook(), LOSE_FIRST_REPLY))
    t.expect_effects_after_hooks("order", "hook")


@rule("proxy", "secrets")
def secret_is_shown_after_a_lost_reply_to_commit(t: Trial) -> None:
    t.expect_proxy()
    response = t.post(script(write(), LOSE_FIRST_REPLY, body=b'["T"]'), "/secret")
    expect((response.status, response.body), (201, b'["T"]'), "response")


@rule("second_attempt")
def victim_of_a_deadlock_runs_again(t: Trial) -> None:
    left, right = (sql(f"SELECT pg_advisory_xact_lock({number})") for number in (1, 2))
    with t.closed_gate():
        one = t.start(script(COUNT, write("one"), left, GATE, right))
        other = t.start(script(COUNT, write("other"), right, GATE, left), key=new_key())
        t.wait_at_gate(2)
    expect_fresh(one.response())
    expect_fresh(other.response())
    t.expect_effects("one", "other")
    t.expect_attempts(3)


def send_fifty_copies(t: Trial, status: int) -> None:
    """One of them has to run, and the others have to get its response."""
    handler = script(COUNT, write(), RANDOM, GATE, status=status)
    with t.closed_gate():
        calls = [t.start(handler) for _ in range(50)]
        t.wait_at_gate()
    responses = [call.final_response() for call in calls]
    first, *replays = sorted(responses, key=lambda response: response.is_replay)
    expect_fresh(first, status)
    for replay in replays:
        expect_replay(replay, first)
    t.expect_attempts(1)


@rule()
def fifty_copies_have_one_effect(t: Trial) -> None:
    send_fifty_copies(t, 201)
    t.expect_effects("order")


@rule()
def fifty_copies_get_one_final_error(t: Trial) -> None:
    send_fifty_copies(t, 409)
    t.expect_effects()


@rule()
def copy_runs_if_the_first_request_fails(t: Trial) -> None:
    with t.closed_gate():
        first = t.start(script(write("first"), GATE, status=429))
        t.wait_at_gate()
        copy = t.start(script(write("copy")))
    expect_fresh(first.response(), 429)
    expect_fresh(copy.final_response())
    t.expect_effects("copy")


@rule()
def copies_leave_the_pool_to_others_until_they_get_409(t: Trial) -> None:
    with t.closed_gate():
        first = t.start(script(write(), GATE))
        t.wait_at_gate()
        copies = [t.start() for _ in range(3 * POOL_SIZE)]
        other = t.start(key=new_key())

        def all_have_responses() -> bool:
            # Each other process has to send one of its copies to the database.
            waiting = t.waiting_for_keys()
            if waiting >= t.processes:
                raise Failure(f"{waiting} copies wait in the database")
            return all(call.has_response() for call in [other, *copies])

        t.wait_until(all_have_responses, "the responses to the copies and to another request")
    expect_fresh(first.response())
    expect_fresh(other.response())
    for copy in copies:
        response = copy.response()
        expect_problem(response, 409, "request_in_progress")
        expect(response.header("Retry-After"), "1", "Retry-After")
