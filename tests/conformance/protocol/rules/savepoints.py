"""The law of one transaction: a success has the rows that the handler would have without a key.

A library may refuse the handlers that it cannot serve. The request then commits nothing.
"""

import random

from rules import rule, rule_for_both
from script import AS_VISITOR, COUNT, GATE, NOTE_PATH, NOTE_ROLE, RANDOM, READ_ONLY, THROW, Action
from script import action, at_commit, commit, failure, in_attempts, insert, later, rollback, script
from script import sql, write
from trial import Trial, expect, expect_fresh, new_key

# Its row says how many others there were when it ran.
TALLY = "INSERT INTO conformance.effects SELECT 'saw ' || count(*) FROM conformance.effects"
CATCH_COMMIT_OF_A_PROCEDURE = action("catch", f"DO $$ BEGIN {insert('order')}; COMMIT; END $$")


def expect_rows_or_refusal(t: Trial, handler: str, *effects: str) -> None:
    response = t.post(handler)
    if response.status == 201:
        t.expect_effects(*effects)
    else:
        expect_fresh(response, 500)
        t.expect_nothing_committed()


def expect_rows(t: Trial, handler: str, *effects: str) -> None:
    expect_fresh(t.post(handler))
    t.expect_effects(*effects)


def add_text(name: str, text: str, do: str = "sql") -> None:
    @rule(*(["catch"] if do == "catch" else []), name=f"{name}_loses_no_write")
    def test(t: Trial) -> None:
        handler = script(write("before"), action(do, text), write("after"))
        expect_rows_or_refusal(t, handler, "before", "after")


add_text("rollback_as_text", "ROLLBACK")
add_text("caught_rollback_as_text", "ROLLBACK", do="catch")
add_text("rollback_behind_comments", "-- a\n/* b /* c */ d */ abort")
add_text("rollback_behind_a_statement", "SELECT ';'; ROLLBACK")


@rule("transactions")
def commit_as_text_is_not_undone_in_silence(t: Trial) -> None:
    expect_rows_or_refusal(t, script(rollback(write(), sql("COMMIT"))), "order")


@rule()
def transaction_control_in_a_string_is_only_a_string(t: Trial) -> None:
    expect_rows(t, script(write("; ROLLBACK")), "; ROLLBACK")


@rule("transactions")
def set_local_ends_where_the_handler_commits(t: Trial) -> None:
    handler = script(commit(sql("SET LOCAL search_path = conformance"), NOTE_PATH), NOTE_PATH)
    expect_rows_or_refusal(t, handler, "local", "usual")


@rule("transactions")
def local_set_config_ends_where_the_handler_commits(t: Trial) -> None:
    setting = sql("SELECT set_config('search_path', 'conformance', true)")
    expect_rows_or_refusal(t, script(commit(setting, NOTE_PATH), NOTE_PATH), "local", "usual")


@rule_for_both("transactions", "roles")
def local_role_ends_where_the_handler_commits(t: Trial, route: str) -> None:
    """Row-level security needs this handler, so a library may not refuse it."""
    as_visitor = commit(AS_VISITOR, NOTE_ROLE)
    expect_fresh(t.post(script(as_visitor), route))
    expect_fresh(t.post(script(as_visitor, NOTE_ROLE), route, key=new_key()))
    t.expect_effects("visitor", "visitor", "service")


@rule("transactions")
def read_only_transaction_leaves_later_writes_alone(t: Trial) -> None:
    expect_rows_or_refusal(t, script(commit(READ_ONLY, RANDOM), commit(write())), "order")


@rule("transactions")
def read_only_transaction_can_be_the_last(t: Trial) -> None:
    expect_rows_or_refusal(t, script(commit(write()), commit(READ_ONLY, RANDOM)), "order")


@rule("catch")
def error_that_the_library_caused_is_not_stored(t: Trial) -> None:
    expect_fresh(t.post(script(CATCH_COMMIT_OF_A_PROCEDURE, status=422)), 500)
    t.expect_nothing_committed()


@rule("transactions")
def deferred_constraint_is_checked_where_the_handler_commits(t: Trial) -> None:
    handler = script(commit(at_commit(TALLY), write("first")), write("second"))
    expect_rows_or_refusal(t, handler, "first", "saw 1", "second")


@rule("transactions")
def constraint_is_deferred_again_in_the_next_transaction(t: Trial) -> None:
    handler = script(commit(at_commit(insert("first"))), commit(at_commit(TALLY), write("second")))
    expect_rows_or_refusal(t, handler, "first", "second", "saw 2")


@rule()
def failure_of_the_real_commit_gets_500(t: Trial) -> None:
    """PostgreSQL runs the query of such a cursor during COMMIT."""
    cursor = sql(f"DECLARE held CURSOR WITH HOLD FOR {in_attempts(1, failure('23505'))}")
    expect_fresh(t.post(script(write(), cursor)), 500)
    t.expect_nothing_committed()


@rule("sessions")
def released_advisory_lock_is_held_until_the_commit(t: Trial) -> None:
    number = random.getrandbits(30) + 10_000  # a refused handler can leave its lock behind
    lock, unlock = (sql(f"SELECT pg_advisory_{verb}({number})") for verb in ("lock", "unlock"))
    with t.closed_gate():
        call = t.start(script(lock, write(), unlock, GATE))
        t.wait_until(lambda: t.waiting("advisory") or call.has_response(), "the gate or a refusal")
        is_refused = call.has_response()
        is_free = t.value("SELECT pg_try_advisory_xact_lock(%s)", number)
    expect_fresh(call.response(), 500 if is_refused else 201)
    expect(is_free and not is_refused, False, "the lock was free before the commit")


@rule("transactions", "side_work")
def rollback_does_not_take_other_work_along(t: Trial) -> None:
    handler = script(rollback(write("undone"), action("beside", insert("beside"))))
    expect_rows_or_refusal(t, handler, "beside")


@rule("late_work")
def late_work_gets_a_connection_of_its_own(t: Trial) -> None:
    with t.closed_gate():
        expect_fresh(t.post(script(write(), later(GATE, write("late")))))
        t.wait_at_gate()
        expect_fresh(t.post(script(COUNT, THROW), key=new_key()), 500)
    t.wait_until(lambda: "late" in t.effects(), "the late write")
    t.expect_effects("order", "late")


def add_comparison(name: str, *actions: Action) -> None:
    """The rows depend on how the service sends its statements, so /own has to show them."""

    @rule("own_commits", "one_transaction", "catch", "transactions", name=name)
    def test(t: Trial) -> None:
        expect_fresh(t.post(script(*actions), "/own", key=""))
        expect_rows_or_refusal(t, script(*actions), *t.take_effects())


add_comparison("caught_commit_of_a_procedure_loses_no_write", CATCH_COMMIT_OF_A_PROCEDURE)
add_comparison("deferred_constraint_is_checked_after_a_single_statement", at_commit(TALLY), write())
add_comparison(
    "failed_transaction_of_the_handler_commits_nothing",
    action("ignore", "", commit(write("failed"), action("catch", failure("23505")))),
    write(),
)
