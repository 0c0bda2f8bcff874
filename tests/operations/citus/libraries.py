#!/usr/bin/env python3
"""The conformance program, with the tests in which it matters that the rows are on workers.

It takes the arguments of check.py, and adds this selection unless they name a rule.
"""

import sys

import check
from rules import rule
from rules.own_commits import OWN, claim_in_another_process, expect_failure
from rules.own_commits import expect_outcome_unknown, expect_retry_runs, let_takeover_time_pass
from rules.savepoints import expect_rows_or_refusal
from script import ALWAYS, GATE, THROW, Action, action, commit, in_attempts, insert, rollback
from script import script, sql, step, write
from trial import Trial, expect, expect_fresh, new_key

OF_THE_PROTOCOL = """
    retry_gets_the_stored_response other_id_of_a_user_becomes_a_principal
    retry_of_a_guest_gets_the_stored_response retry_gets_only_the_named_cookies
    redirect_keeps_its_write other_redirect_after_a_write_gets_500
    page_without_an_effect_lets_a_corrected_request_run final_error_is_stored_without_its_write
    response_after_steps_is_replayed retry_gets_the_result_of_a_step_that_is_done
    write_before_the_first_step_is_not_dropped_in_silence
    released_advisory_lock_is_held_until_the_commit rollback_does_not_take_other_work_along
    own_retry_gets_the_stored_response own_request_of_a_new_user_runs
    own_single_write_marks own_commit_marks own_write_in_a_select_marks
    own_read_only_after_a_write_marks own_lost_reply_to_commit_leaves_a_mark
    own_session_killed_before_the_commit_frees_the_key
""".split()

READ = action("query", "SELECT count(*)::text FROM conformance.effects")
# That role cannot call idempotency_mark, so the library has to find out what was written.
AS_CLERK = sql("SET LOCAL ROLE clerk")


@rule("own_commits", "transactions")
def citus_reads_do_not_mark(t: Trial) -> None:
    actions = READ, commit(READ), commit(AS_CLERK, READ), rollback(write())
    expect_fresh(t.post(script(*actions), OWN, key=new_key()))
    expect_failure(t.post(script(*actions, THROW), OWN))
    expect_retry_runs(t)


@rule("own_commits", "transactions")
def citus_write_under_another_role_marks(t: Trial) -> None:
    expect_failure(t.post(script(commit(AS_CLERK, write()), THROW), OWN))
    expect_outcome_unknown(t, "order")


@rule("own_commits", "transactions")
def citus_write_beside_the_key_marks(t: Trial) -> None:
    """Citus lets only one role write to the shards of a principal in a transaction."""
    order = sql(f"INSERT INTO conformance.orders VALUES ('{t.user}')")
    expect_failure(t.post(script(commit(order), THROW), OWN))
    expect_outcome_unknown(t)
    query = "SELECT count(*) FROM conformance.orders WHERE principal_id = %s"
    expect(t.value(query, t.user), 1, "orders")


def expect_nothing_after_takeover(t: Trial, statement: Action) -> None:
    """Outside of a transaction block, a worker commits each statement at once."""
    with t.closed_gate():
        slow = t.start(script(GATE, statement), OWN)
        t.wait_at_gate()
        let_takeover_time_pass(t)
        claim_in_another_process(t)
    expect(slow.response().status >= 400, True, "the slow request has failed")
    t.expect_effects()


@rule("own_commits")
def citus_single_write_commits_only_with_its_mark(t: Trial) -> None:
    expect_nothing_after_takeover(t, write())


@rule("own_commits")
def citus_distributed_function_commits_only_with_its_mark(t: Trial) -> None:
    expect_nothing_after_takeover(t, sql("SELECT conformance.write('order')"))


@rule("own_commits", "catch")
def citus_failed_statement_leaves_no_transaction_open(t: Trial) -> None:
    expect_fresh(t.post(script(action("catch", "SELECT 1 / 0"), write()), OWN))
    t.expect_effects("order")


@rule("steps")
def citus_read_before_the_first_step_is_not_a_write(t: Trial) -> None:
    """Some libraries refuse any statement there."""
    local, distributed = (
        t.post(script(sql(read), step("charge", write())), "/steps", key=new_key())
        for read in ("SELECT 1", "SELECT count(*) FROM conformance.effects")
    )
    expect(distributed.status, local.status, "status after a read on the workers")


@rule("transactions", "side_work")
def citus_rollback_does_not_take_a_function_along(t: Trial) -> None:
    beside = action("beside", in_attempts(ALWAYS, insert("beside")))
    expect_rows_or_refusal(t, script(rollback(write("undone"), beside)), "beside")


@rule("transactions")
def citus_locks_do_not_become_those_of_the_application(t: Trial) -> None:
    """Citus locks shards with advisory locks. Their objsubid is neither 1 nor 2."""
    lock, unlock = (sql(f"SELECT pg_advisory_{verb}(1)") for verb in ("lock", "unlock"))
    pairs = """SELECT count(*)::text FROM pg_locks
               WHERE pid = pg_backend_pid() AND locktype = 'advisory' AND objsubid = 2"""
    response = t.post(script(lock, commit(write()), unlock, action("query", pairs)))
    expect(response.json(), ["0"], "locks with two keys")


if __name__ == "__main__":
    if not set(sys.argv) & set(check.RULES):
        sys.argv += OF_THE_PROTOCOL + [name for name in check.RULES if name.startswith("citus_")]
    sys.exit(check.main())
