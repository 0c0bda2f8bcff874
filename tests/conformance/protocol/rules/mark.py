"""The law of own commits: the handler runs as without a key, and no retry repeats its writes.

Except on Citus, a library may skip the mark for a query that looks read-only. It then follows the
query, in the same transaction, with a check that fails if pg_current_xact_id_if_assigned() is not
null. A failed check rolls the query back, so the library repeats it with the mark. READ ONLY is no
substitute, because a function can catch the resulting error and lose its write.
"""

from proxy import LOSE_REPLY
from rules import rule
from rules.own_commits import OWN, expect_failure, expect_outcome_unknown, expect_retry_runs, retry
from script import ALWAYS, AS_VISITOR, COUNT, GATE, KILL_SESSION, NOTE_ROLE, RANDOM, READ_ONLY
from script import THROW, Action, action, at_commit, commit, failure, in_attempts, insert, later
from script import notice, rollback, script, sql, write
from trial import POOL_SIZE, Trial, expect, expect_fresh, expect_problem, new_key

MARK = action("mark")
READ_OF_WRITING_VIEW = "SELECT name FROM conformance.writing_view"
# PostgreSQL runs the query of such a cursor during COMMIT, and so after the mark.
FAIL_AT_COMMIT = sql(f"DECLARE held CURSOR WITH HOLD FOR {in_attempts(ALWAYS, failure('23505'))}")


def ignore(*actions: Action) -> Action:
    return action("ignore", "", *actions)


def add_handler(name: str, *actions: Action, needs: tuple[str, ...] = ("transactions",)) -> None:
    """The handler gets the same results and rows as without a key. Then it fails."""

    @rule("own_commits", *needs, name=f"own_{name}")
    def test(t: Trial) -> None:
        plain = t.post(script(*actions), OWN, key="")
        effects = t.take_effects()
        keyed = t.post(script(*actions), OWN, key=new_key())
        expect(keyed.status, plain.status, "status with a key")
        if plain.status == 201:
            expect(keyed.json(), plain.json(), "results with a key")
        expect(t.take_effects(), effects, "effects with a key")

        expect_failure(t.post(script(*actions, THROW), OWN))
        if effects:
            expect_outcome_unknown(t, *effects)


add_handler("single_write_marks", write(), needs=())
add_handler("commit_marks", commit(write()))
add_handler("commit_after_a_read_marks", commit(sql("SELECT 1")), commit(write()))
add_handler("write_in_a_select_marks", sql(in_attempts(ALWAYS, insert("order"))), needs=())
add_handler("write_in_a_view_marks", action("query", READ_OF_WRITING_VIEW), needs=())
add_handler("write_in_a_block_marks", sql(f"DO $$ BEGIN {insert('order')}; END $$"), needs=())
add_handler("procedure_can_commit", sql(f"DO $$ BEGIN {insert('order')}; COMMIT; END $$"), needs=())
add_handler("second_statement_of_a_text_marks", sql(f"SHOW role; {insert('order')}"), needs=())
add_handler("commit_as_text_marks", rollback(write(), sql("/* now */ END")))
add_handler("commit_and_chain_marks", rollback(write(), sql("COMMIT AND CHAIN")))
add_handler("read_only_after_a_write_marks", commit(write(), READ_ONLY))
add_handler("write_after_a_read_only_transaction_marks", commit(READ_ONLY), write())
add_handler(
    "write_under_a_local_role_marks", commit(AS_VISITOR, NOTE_ROLE), needs=("transactions", "roles")
)
add_handler("deferred_trigger_runs_once", commit(at_commit(insert("audit"))))
add_handler("violated_constraint_fails_the_commit", commit(write(), at_commit(failure("23505"))))
add_handler(
    "failed_commit_does_not_end_the_watch", ignore(commit(write(), FAIL_AT_COMMIT)), write()
)
add_handler(
    "failed_transaction_does_not_end_the_watch",
    ignore(commit(write("failed"), action("catch", "SELECT 1 / 0"))),
    write(),
    needs=("transactions", "catch"),
)
add_handler(
    "each_statement_has_its_own_transaction",
    sql("SELECT set_config('conformance.value', 'local', true)"),
    action("query", "SELECT (current_setting('conformance.value', true) = 'local' IS TRUE)::text"),
    needs=(),
)


@rule("own_commits", "transactions")
def own_commit_is_visible_at_once(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(commit(write()), GATE), OWN)
        t.wait_at_gate()
        t.expect_effects("order")
    expect_fresh(call.response())


@rule("own_commits", "transactions", "watching")
def own_reads_and_rollbacks_do_not_mark(t: Trial) -> None:
    expect_failure(t.post(script(RANDOM, commit(RANDOM), rollback(write()), THROW), OWN))
    expect_retry_runs(t)


@rule("own_commits", "transactions", "watching")
def own_mark_is_undone_with_a_failed_commit(t: Trial) -> None:
    expect_failure(t.post(script(commit(write(), at_commit(failure("23505")))), OWN))
    expect_retry_runs(t)


@rule("own_commits", "transactions", "watching")
def own_session_killed_before_the_commit_frees_the_key(t: Trial) -> None:
    expect_failure(t.post(script(commit(write(), sql(KILL_SESSION))), OWN))
    expect_retry_runs(t)


@rule("own_commits", "transactions", "proxy")
def own_lost_reply_to_commit_leaves_a_mark(t: Trial) -> None:
    t.expect_proxy(OWN)
    lose_reply = sql(in_attempts(1, notice(LOSE_REPLY)))
    expect_failure(t.post(script(commit(write(), lose_reply), THROW), OWN))
    expect_outcome_unknown(t, "order")


@rule("own_commits")
def own_write_does_not_commit_if_the_mark_fails(t: Trial) -> None:
    with t.trigger_on_key("mark", in_attempts(ALWAYS, failure("P0001"))):
        expect_failure(t.post(script(write()), OWN))
    expect_retry_runs(t)


@rule("own_commits")
def own_notification_marks(t: Trial) -> None:
    expect_failure(t.post(script(sql("SELECT pg_notify('conformance', '')"), THROW), OWN))
    expect_outcome_unknown(t)


@rule("own_commits", "transactions")
def own_mark_effect_survives_a_rollback(t: Trial) -> None:
    expect_failure(t.post(script(rollback(MARK), THROW), OWN))
    expect_outcome_unknown(t)


@rule("own_commits", "one_transaction")
def mark_effect_does_nothing_in_one_transaction(t: Trial) -> None:
    expect_failure(t.post(script(MARK, THROW)))
    expect_fresh(t.post(script(MARK, write())))


@rule("own_commits", "transactions")
def own_marks_need_no_free_connection_of_the_pool(t: Trial) -> None:
    handler = script(commit(write(), GATE, READ_ONLY))
    with t.closed_gate():
        calls = [t.start(handler, OWN, key=new_key()) for _ in range(POOL_SIZE)]
        t.wait_at_gate(POOL_SIZE)
    for call in calls:
        expect_fresh(call.response())


@rule("own_commits", "late_work")
def own_late_write_after_a_success_commits(t: Trial) -> None:
    expect_fresh(t.post(script(later(write("late"))), OWN))
    t.wait_until(lambda: t.effects() == ["late"], "the late write")


@rule("own_commits", "late_work")
def own_late_write_after_a_failure_marks(t: Trial) -> None:
    expect_fresh(t.post(script(later(write("late")), status=500), OWN), 500)
    t.wait_until(lambda: t.effects() == ["late"], "the late write")
    expect_problem(retry(t), 409, "outcome_unknown")


@rule("own_commits", "late_work", "watching")
def own_late_write_after_a_retry_is_refused(t: Trial) -> None:
    with t.closed_gate():
        work = later(GATE, ignore(write("late")), ignore(COUNT))
        expect_fresh(t.post(script(work, status=500), OWN), 500)
        t.wait_at_gate()
        expect_retry_runs(t)
    t.wait_until(lambda: t.attempts() > 0, "the end of the late work")
    t.expect_effects("retry")
