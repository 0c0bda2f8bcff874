"""The rules about one transaction, about holding back the response, and about hooks."""

from proxy import REPLY_ROLLBACK
from rules import rule
from script import GATE, THROW, WAIT_AT_GATE, action, at_commit, failure, hook, in_attempts
from script import insert, notice, script, sql, write
from trial import POOL_SIZE, Trial, expect, expect_fresh, expect_replay, new_key

USUAL_SAVEPOINTS = "operation handler request idempotency savepoint sp sp1 sp_1 s1".split()


@rule()
def effect_and_key_commit_together(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(write(), GATE))
        t.wait_at_gate()
        t.expect_nothing_committed()
    expect_fresh(call.response())
    t.expect_effects("order")


@rule()
def exception_of_the_handler_commits_nothing(t: Trial) -> None:
    expect_fresh(t.post(script(write(), THROW)), 500)
    t.expect_nothing_committed()
    expect_fresh(t.post())
    t.expect_effects("order")


@rule()
def commit_statement_of_the_handler_commits_nothing(t: Trial) -> None:
    expect_fresh(t.post(script(write(), sql("COMMIT"), THROW)), 500)
    t.expect_nothing_committed()


@rule("transactions")
def inner_transaction_commits_with_the_request(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(action("commit", "", write()), GATE))
        t.wait_at_gate()
        t.expect_nothing_committed()
    expect_fresh(call.response())
    t.expect_effects("order")


@rule("transactions")
def inner_rollback_undoes_only_its_own_work(t: Trial) -> None:
    expect_fresh(t.post(script(write("before"), action("rollback", "", write()), write("after"))))
    t.expect_effects("before", "after")


@rule()
def handler_cannot_hit_the_savepoint_of_the_library(t: Trial) -> None:
    savepoints = [sql(f'SAVEPOINT "{name}"') for name in USUAL_SAVEPOINTS]
    expect_fresh(t.post(script(write(), *savepoints, status=409)), 409)
    t.expect_effects()


@rule()
def search_path_of_the_handler_does_not_matter(t: Trial) -> None:
    first = t.post(script(write(), sql("SET LOCAL search_path = pg_catalog")))
    expect_fresh(first)
    expect_replay(t.post(), first)


@rule()
def nothing_leaves_before_the_commit(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(write(), at_commit(WAIT_AT_GATE)))
        t.wait_at_gate()
        expect(call.has_response(), False, "a response has arrived during COMMIT")
    expect_fresh(call.response())


@rule()
def deferred_trigger_can_write(t: Trial) -> None:
    expect_fresh(t.post(script(write(), at_commit(insert("audit")))))
    t.expect_effects("order", "audit")


@rule()
def failed_commit_gets_500_without_the_headers_of_the_handler(t: Trial) -> None:
    handler = script(write(), at_commit(failure("23505")), headers=[("Set-Cookie", "a=1")])
    response = t.post(handler)
    expect((response.status, response.header("Set-Cookie")), (500, None), "status and cookie")
    t.expect_nothing_committed()


@rule("command_tags", "proxy")
def commit_with_the_tag_rollback_has_failed(t: Trial) -> None:
    expect_fresh(t.post(script(write(), sql(notice(REPLY_ROLLBACK)))), 500)


@rule("hooks")
def hook_runs_after_the_commit(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(hook(), write(), at_commit(WAIT_AT_GATE)))
        t.wait_at_gate()
        t.expect_effects()
    expect_fresh(call.response())
    t.expect_effects_after_hooks("order", "hook")


@rule("hooks", "second_attempt")
def hook_runs_once_after_a_conflict_and_a_retry(t: Trial) -> None:
    handler = script(hook(), write(), sql(in_attempts(1, failure("40001"))))
    first = t.post(handler)
    expect_replay(t.post(handler), first)
    t.expect_effects_after_hooks("order", "hook")


@rule("hooks")
def hook_of_a_final_error_is_dropped(t: Trial) -> None:
    expect_fresh(t.post(script(hook(), write(), status=404)), 404)
    t.expect_effects_after_hooks()


@rule("hooks")
def hook_of_a_temporary_error_is_dropped(t: Trial) -> None:
    expect_fresh(t.post(script(hook(), write(), status=429)), 429)
    t.expect_effects_after_hooks()


@rule("hooks")
def error_of_a_hook_changes_nothing(t: Trial) -> None:
    expect_fresh(t.post(script(write(), action("hook", failure("40001")), hook())))
    t.expect_effects_after_hooks("order", "hook")


@rule("hooks")
def hook_can_use_the_last_connection_of_the_pool(t: Trial) -> None:
    with t.closed_gate():
        others = [t.start(script(GATE), key=new_key()) for _ in range(POOL_SIZE - 1)]
        t.wait_at_gate(len(others))
        expect_fresh(t.post(script(hook())))
        t.wait_until(lambda: t.effects() == ["hook"], "the hook")
    for other in others:
        expect_fresh(other.response())
