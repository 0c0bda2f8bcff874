"""Own commits: the claim before the handler, the close after it, and what a retry gets."""

import json
import uuid

from client import Response
from proxy import FORBIDDEN, LOSE_END
from rules import rule
from script import ALWAYS, GATE, HTML, KILL_SESSION, ORDER, RANDOM, THROW
from script import action, commit, failure, hook, in_attempts, insert, notice, script, sql, write
from trial import POOL_SIZE, Failure, Trial
from trial import expect, expect_fresh, expect_problem, expect_replay, new_key

OWN = "/own"


def retry(t: Trial, route: str = OWN) -> Response:
    return t.start(script(write("retry"), RANDOM), route).final_response()


def expect_retry_runs(t: Trial, *earlier_effects: str) -> None:
    expect_fresh(retry(t))
    t.expect_effects("retry", *earlier_effects)


def expect_outcome_unknown(t: Trial, *effects: str) -> None:
    expect_problem(retry(t), 409, "outcome_unknown")
    t.expect_effects(*effects)


def expect_failure(response: Response) -> None:
    expect(response.status in (500, 503), True, f"a 500 or 503 in {response}")


def claim_in_another_process(t: Trial) -> str:
    """Returns the claim. That attempt does not end by itself."""
    request = json.dumps(t.members("own") | {"attempt": str(uuid.uuid4())})
    query = "SELECT next, claim::text FROM idempotency_open(%s)"
    [(next_step, claim)] = t.rival.execute(query, [request]).fetchall()
    t.rival.commit()
    expect(next_step, "run", "next in the other process")
    return str(claim)


def make_attempt_older(t: Trial, age: str) -> None:
    # Two statements, since Citus refuses this arithmetic within an UPDATE.
    earlier = t.value("SELECT now() - %s::interval", age)
    update = "UPDATE idempotency_keys SET created_at = %s WHERE key = %s RETURNING true"
    expect(t.value(update, earlier, t.key), True, "the key is committed")


def let_takeover_time_pass(t: Trial) -> None:
    make_attempt_older(t, t.value("SELECT idempotency_setting('takeover_after')"))


@rule("own_commits")
def own_retry_gets_the_stored_response(t: Trial) -> None:
    first = t.post(script(write(), body=b'{"total":1,   "a":2}'), OWN)
    expect_fresh(first)
    expect_replay(retry(t), first)
    expect_problem(t.post(ORDER, OWN, body=b'{"other": true}'), 422, "idempotency_key_reuse")
    t.expect_effects("order")


@rule("own_commits")
def own_request_of_a_new_user_runs(t: Trial) -> None:
    expect_fresh(t.post(ORDER, OWN, user=str(uuid.uuid4())))
    t.expect_effects("order")


@rule("own_commits")
def own_request_without_a_key_is_left_alone(t: Trial) -> None:
    expect_failure(t.post(script(write(), action("mark"), THROW), OWN, key=""))
    t.expect_effects("order")


@rule("own_commits")
def own_handlers_have_the_whole_pool(t: Trial) -> None:
    with t.closed_gate():
        calls = [t.start(script(GATE), OWN, key=new_key()) for _ in range(POOL_SIZE)]
        t.wait_at_gate(POOL_SIZE)
    for call in calls:
        expect_fresh(call.response())


def all_run_at_once(t: Trial, requests: int, handler: str) -> bool:
    """Says whether there is a moment at which all these requests have claimed their keys."""
    query = """SELECT count(*) FROM idempotency_keys
               WHERE principal_id = %s AND state = 'in_progress'"""
    calls = [t.start(handler, OWN, key=new_key()) for _ in range(requests)]
    t.wait_until(
        lambda: t.value(query, t.user) == requests or any(call.has_response() for call in calls),
        "the claims, or a response",
    )
    running: int = t.value(query, t.user)
    for call in calls:
        expect_fresh(call.response())
    return running == requests


@rule("own_commits", "idle_timeout")
def own_claim_gives_its_connection_back(t: Trial) -> None:
    """More handlers sleep than the pool has connections. A slow machine needs a longer sleep."""
    for milliseconds in (300, 2000, 10000):
        if all_run_at_once(t, 3 * POOL_SIZE, script(action("sleep", str(milliseconds)))):
            return
    raise Failure("handlers that do not use the database wait for each other")


@rule("own_commits")
def own_concurrent_retries_have_one_effect(t: Trial) -> None:
    with t.closed_gate():
        calls = [t.start(script(GATE, write(), RANDOM), OWN) for _ in range(3 * POOL_SIZE)]
        t.wait_at_gate()
        expect_fresh(t.post(script(), OWN, key=new_key()))
    responses = [call.final_response() for call in calls]
    first, *replays = sorted(responses, key=lambda response: response.is_replay)
    expect_fresh(first)
    for replay in replays:
        expect_replay(replay, first)
    t.expect_effects("order")


@rule("own_commits")
def own_retry_gets_409_until_it_can_take_over(t: Trial) -> None:
    claim_in_another_process(t)
    expect_problem(t.post(ORDER, OWN), 409, "request_in_progress")
    let_takeover_time_pass(t)
    expect_retry_runs(t)


@rule("own_commits", "watching")
def own_handler_commits_nothing_after_a_takeover(t: Trial) -> None:
    with t.closed_gate():
        slow = t.start(script(GATE, write()), OWN)
        t.wait_at_gate()
        let_takeover_time_pass(t)
        claim_in_another_process(t)
    expect(slow.response().status >= 400, True, "the slow request has failed")
    t.expect_effects()


@rule("own_commits", "watching")
def own_success_is_not_sent_after_a_takeover(t: Trial) -> None:
    with t.closed_gate():
        slow = t.start(script(GATE), OWN)
        t.wait_at_gate()
        let_takeover_time_pass(t)
        claim_in_another_process(t)
    expect_problem(slow.response(), 409, "request_in_progress")


@rule("own_commits", "watching")
def own_exception_before_a_write_frees_the_key(t: Trial) -> None:
    expect_failure(t.post(script(RANDOM, THROW), OWN))
    expect_retry_runs(t)


@rule("own_commits")
def own_handler_does_not_run_again_after_a_conflict(t: Trial) -> None:
    expect_failure(t.post(script(write(), sql(in_attempts(1, failure("40001")))), OWN))
    expect_outcome_unknown(t, "order")


@rule("own_commits", "watching", "transactions")
def own_serialization_failure_at_the_commit_frees_the_key(t: Trial) -> None:
    """The mark is the first statement to learn that the handler's transaction cannot commit."""
    serializable = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"
    read = "SELECT count(*) FROM conformance.effects"
    with t.closed_gate():
        call = t.start(script(commit(sql(serializable), sql(read), write(), GATE)), OWN)
        t.wait_at_gate()
        for statement in serializable, read, insert("rival"):
            t.rival.execute(statement)
        t.rival.commit()
    expect_failure(call.response())
    expect_retry_runs(t, "rival")


@rule("own_commits")
def own_error_response_keeps_its_write_and_is_replayed(t: Trial) -> None:
    first = t.post(script(write(), status=402, headers=HTML, body=b"<p>Declined"), OWN)
    expect_fresh(first, 402)
    expect_replay(retry(t), first)
    t.expect_effects("order")


@rule("own_commits")
def own_429_frees_the_key_even_after_a_write(t: Trial) -> None:
    expect_fresh(t.post(script(write(), status=429), OWN), 429)
    expect_retry_runs(t, "order")


@rule("own_commits", "catch", "watching")
def own_conflict_behind_a_200_is_not_stored(t: Trial) -> None:
    conflict = action("catch", in_attempts(1, failure("40P01")))
    expect_fresh(t.post(script(conflict, status=200), OWN), 200)
    expect_retry_runs(t)


@rule("own_commits", "catch", "proxy", "watching")
def own_lost_connection_behind_a_200_is_not_stored(t: Trial) -> None:
    """The proxy cuts the connection, so the error has no SQLSTATE from PostgreSQL."""
    t.expect_proxy(OWN)
    lost = action("catch", f"SELECT '{FORBIDDEN.decode()}'")
    expect_fresh(t.post(script(lost, status=200), OWN), 200)
    expect_retry_runs(t)


@rule("own_commits", "hooks")
def own_hook_is_an_effect_and_runs_once(t: Trial) -> None:
    first = t.post(script(hook(), status=200, headers=HTML, body=b"<p>Sent"), OWN)
    expect_fresh(first, 200)
    expect_replay(retry(t), first)
    t.expect_effects_after_hooks("hook", route=OWN)


@rule("own_commits", "hooks")
def own_hook_of_an_error_response_is_dropped(t: Trial) -> None:
    expect_fresh(t.post(script(write(), hook(), status=404), OWN), 404)
    t.expect_effects_after_hooks("order", route=OWN)


@rule("own_commits", "derived_keys")
def own_derived_key_comes_from_the_claim(t: Trial) -> None:
    derived = t.value("SELECT idempotency_key(%s, %s, 'charge')::text", t.user, t.key)
    expect(t.post(script(action("key", "charge")), OWN).json(), [derived], "derived key")


@rule("own_commits", "secrets", "proxy")
def own_secret_is_shown_once_and_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy(OWN)
    secret = b'{"token": "%s"}' % FORBIDDEN
    first = t.post(script(write(), body=secret), "/own_secret")
    expect((first.status, first.body), (201, secret), "response")
    expect_problem(retry(t, "/own_secret"), 409, "conflict")


@rule("own_commits", "proxy")
def own_lost_reply_to_the_claim_does_not_block_the_key(t: Trial) -> None:
    t.expect_proxy(OWN)
    with t.trigger_on_key("claim", in_attempts(1, notice(LOSE_END))):
        expect_fresh(t.post(script(write()), OWN))
    t.expect_effects("order")


@rule("own_commits", "proxy", "hooks")
def own_hook_runs_once_after_a_lost_reply_to_close(t: Trial) -> None:
    t.expect_proxy(OWN)
    with t.trigger_on_key("close", in_attempts(1, notice(LOSE_END))):
        first = t.post(script(write(), hook(), RANDOM), OWN)
        expect_fresh(first)
        expect(retry(t).json(), first.json(), "body of the replay")
    t.expect_effects_after_hooks("order", "hook", route=OWN)


@rule("own_commits")
def own_response_is_stored_when_the_database_is_back(t: Trial) -> None:
    with t.trigger_on_key("close", in_attempts(ALWAYS, KILL_SESSION)):
        first = t.post(script(write(), RANDOM), OWN)
        expect_fresh(first)
    expect_replay(retry(t), first)
    t.expect_effects("order")
