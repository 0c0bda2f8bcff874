"""Handlers in steps."""

from peer import Peer, secret_of_service
from proxy import LOSE_REPLY
from rules import rule
from script import COUNT, GATE, HTML, RANDOM, THROW, Action
from script import action, failure, hook, in_attempts, notice, script, sql, step, write
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay

RESERVE = step("reserve", write("reserve"))
CHARGE = step("charge", write("charge"))
PROBLEM = [("Content-Type", "application/problem+json")]


@rule("steps")
def response_after_steps_is_replayed(t: Trial) -> None:
    handler = script(RESERVE, step("charge", write("charge"), RANDOM))
    first = t.post(handler, "/steps")
    expect_fresh(first)
    expect_replay(t.post(script(THROW), "/steps"), first)
    t.expect_effects("reserve", "charge")


@rule("steps")
def each_step_is_a_transaction_and_there_is_no_other(t: Trial) -> None:
    transactions = """SELECT count(*) FROM pg_stat_activity
                      WHERE datname = current_database() AND backend_xid IS NOT NULL
                        AND backend_type = 'client backend'"""
    with t.closed_gate():
        call = t.start(script(RESERVE, step("charge", write("charge"), GATE)), "/steps")
        t.wait_at_gate()
        t.expect_effects("reserve")
        expect(t.value(transactions), 1, "open transactions")
    expect_fresh(call.response())


@rule("steps")
def retry_gets_the_result_of_a_step_that_is_done(t: Trial) -> None:
    def quote_price(price: str) -> dict[str, object]:
        return step("price", write("price"), action("query", f"SELECT '{price}'::text"))

    expect_fresh(t.post(script(quote_price("first"), THROW), "/steps"), 500)
    response = t.post(script(quote_price("second"), CHARGE), "/steps")
    expect((response.status, response.json()), (201, ["first"]), "response")
    t.expect_effects("price", "charge")


@rule("steps")
def name_of_a_step_can_go_beyond_ascii(t: Trial) -> None:
    check = step("pr\u00fcfen", write("check"))
    expect_fresh(t.post(script(check, THROW), "/steps"), 500)
    expect_fresh(t.post(script(check, CHARGE), "/steps"))
    t.expect_effects("check", "charge")


@rule("steps")
def failed_step_is_rolled_back_and_runs_again(t: Trial) -> None:
    expect_fresh(t.post(script(RESERVE, step("charge", write("charge"), THROW)), "/steps"), 500)
    t.expect_effects("reserve")
    expect_fresh(t.post(script(RESERVE, CHARGE), "/steps"))
    t.expect_effects("reserve", "charge")


@rule("steps", "second_attempt")
def step_runs_again_after_a_conflict(t: Trial) -> None:
    conflict = sql(in_attempts(1, failure("40001")))
    expect_fresh(t.post(script(RESERVE, step("charge", write("charge"), conflict)), "/steps"))
    t.expect_effects("reserve", "charge")


@rule("steps")
def first_step_binds_the_key_to_its_request(t: Trial) -> None:
    t.post(script(RESERVE, THROW), "/steps")
    response = t.post(script(CHARGE), "/steps", body=b'{"other": true}')
    expect_problem(response, 422, "idempotency_key_reuse")
    t.expect_effects("reserve")


@rule("steps")
def no_step_runs_after_a_refused_one(t: Trial) -> None:
    t.post(script(RESERVE, THROW), "/steps")
    t.open_in_another_process("steps", step="ship")
    handler = script(RESERVE, action("ignore", "", step("ship")), step("charge", COUNT))
    expect_problem(t.post(handler, "/steps"), 409, "request_in_progress")
    t.expect_attempts(0)


@rule("steps")
def name_of_a_step_cannot_be_used_twice(t: Trial) -> None:
    expect_fresh(t.post(script(RESERVE, RESERVE), "/steps"), 500)
    t.expect_effects("reserve")


@rule("steps")
def write_before_the_first_step_is_not_dropped_in_silence(t: Trial) -> None:
    response = t.post(script(write(), CHARGE), "/steps")
    expect((response.status, "charge" in t.effects()), (500, False), "status, and the step ran")


@rule("steps")
def page_after_a_step_is_stored(t: Trial) -> None:
    handler = script(CHARGE, status=200, headers=HTML, body=b"<p>Paid")
    first = t.post(handler, "/steps")
    expect_replay(t.post(handler, "/steps"), first)


@rule("steps")
def final_error_keeps_the_steps(t: Trial) -> None:
    first = t.post(script(RESERVE, status=409), "/steps")
    expect_fresh(first, 409)
    expect_replay(t.post(script(RESERVE, CHARGE), "/steps"), first)
    t.expect_effects("reserve")


def expect_unfinished_after_refusal(t: Trial, *reached: Action) -> None:
    """The first attempt fails after its charge, and the retry is refused before that step."""
    listed = "SELECT finished_steps FROM idempotency_unfinished_requests() WHERE key = %s"
    expect_fresh(t.post(script(RESERVE, CHARGE, THROW), "/steps"), 500)
    expect_fresh(t.post(script(*reached, status=403, headers=PROBLEM), "/steps"), 403)
    expect(t.value(listed, t.key), ["reserve", "charge"], "steps of the unfinished request")
    expect_fresh(t.post(script(RESERVE, CHARGE), "/steps"))


@rule("steps")
def refusal_before_the_first_finished_step_is_not_final(t: Trial) -> None:
    expect_unfinished_after_refusal(t)
    t.expect_effects("reserve", "charge")


@rule("steps", "hooks")
def hook_does_not_make_a_refusal_final(t: Trial) -> None:
    expect_unfinished_after_refusal(t, hook())


@rule("steps")
def refusal_between_finished_steps_is_not_final(t: Trial) -> None:
    expect_unfinished_after_refusal(t, RESERVE)
    t.expect_effects("reserve", "charge")


@rule("steps")
def refusal_is_not_final_after_a_step_of_a_concurrent_retry(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(RESERVE, step("check", GATE), status=403, headers=PROBLEM), "/steps")
        t.wait_at_gate()
        Peer(t, "/steps", secret_of_service(t)).finish_step("charge", b"[]")
    expect_fresh(call.response(), 403)
    expect_fresh(t.post(script(RESERVE, CHARGE), "/steps"))
    t.expect_effects("reserve")


@rule("steps")
def step_inside_of_a_skipped_step_counts_as_reached(t: Trial) -> None:
    nested = step("order", RESERVE)
    expect_fresh(t.post(script(nested, THROW), "/steps"), 500)
    first = t.post(script(nested, status=409, headers=PROBLEM), "/steps")
    expect_fresh(first, 409)
    expect_replay(t.post(script(THROW), "/steps"), first)
    t.expect_effects("reserve")


@rule("steps")
def refusal_after_all_finished_steps_is_final(t: Trial) -> None:
    check = step("pr\u00fcfen", write("check"))
    expect_fresh(t.post(script(RESERVE, check, THROW), "/steps"), 500)
    first = t.post(script(RESERVE, check, CHARGE, status=409, headers=PROBLEM), "/steps")
    expect_fresh(first, 409)
    expect_replay(t.post(script(THROW), "/steps"), first)


@rule("steps", "hooks")
def hook_of_a_step_runs_once_when_the_step_commits(t: Trial) -> None:
    handler = script(step("reserve", write("reserve"), hook()), THROW)
    t.post(handler, "/steps")
    t.post(handler, "/steps")
    t.expect_effects_after_hooks("reserve", "hook")


@rule("steps", "hooks", "proxy")
def step_survives_a_lost_reply_to_commit(t: Trial) -> None:
    t.expect_proxy()
    reserve = step("reserve", write("reserve"), hook(), sql(in_attempts(1, notice(LOSE_REPLY))))
    expect_fresh(t.post(script(reserve, CHARGE), "/steps"))
    t.expect_effects_after_hooks("reserve", "hook", "charge")
