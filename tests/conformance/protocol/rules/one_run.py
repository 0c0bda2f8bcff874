"""An existing handler runs once per request, because nobody can undo what it changed in memory."""

from client import Response
from proxy import FORBIDDEN
from rules import rule
from rules.errors import DECISIONS
from rules.events import Events
from script import COUNT, KILL_SESSION, ORDER
from script import action, at_commit, failure, hook, in_attempts, script, sql, step, write
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

CONFLICT = in_attempts(1, failure("40001"))


def expect_try_later(response: Response) -> None:
    expect_problem(response, 503, "service_unavailable")
    expect(response.header("Retry-After"), "1", "Retry-After")


def expect_one_run(t: Trial, handler: str) -> None:
    """The handler fails only in its first run, so the client's retry succeeds."""
    expect_try_later(t.post(handler))
    t.expect_attempts(1)
    t.expect_nothing_committed()
    expect_fresh(t.start(handler).final_response())
    t.expect_effects("order")


@rule("existing_handler")
def conflict_gets_503_after_one_run(t: Trial) -> None:
    expect_one_run(t, script(write(), sql(CONFLICT)))


@rule("existing_handler")
def conflict_during_commit_gets_503_after_one_run(t: Trial) -> None:
    expect_one_run(t, script(write(), at_commit(CONFLICT)))


@rule("existing_handler", "causes")
def wrapped_conflict_gets_503_after_one_run(t: Trial) -> None:
    expect_one_run(t, script(write(), action("wrap", CONFLICT)))


@rule("existing_handler")
def killed_session_gets_503_after_one_run(t: Trial) -> None:
    expect_one_run(t, script(write(), sql(in_attempts(1, KILL_SESSION))))


@rule("existing_handler")
def session_killed_during_commit_gets_503_after_one_run(t: Trial) -> None:
    expect_one_run(t, script(write(), at_commit(in_attempts(1, KILL_SESSION))))


@rule("existing_handler", "proxy")
def no_temporary_error_runs_a_handler_again(t: Trial) -> None:
    sqlstates = [decision["sqlstate"] for decision in DECISIONS if decision["attempts"] > 1]
    for runs, sqlstate in enumerate(sqlstates, start=1):
        statement = failure(sqlstate) if sqlstate else f"SELECT '{FORBIDDEN.decode()}'"
        expect_try_later(t.post(script(COUNT, write(), sql(statement)), key=new_key()))
        t.expect_attempts(runs)
    t.expect_effects()


@rule("existing_handler", "catch")
def conflict_behind_an_error_response_gets_503(t: Trial) -> None:
    expect_try_later(t.post(script(action("catch", CONFLICT), status=409)))
    t.expect_attempts(1)
    expect_fresh(t.start(ORDER).final_response())


@rule("existing_handler", "steps")
def conflict_in_a_step_gets_503_after_one_run(t: Trial) -> None:
    handler = script(
        step("reserve", write("reserve")), step("charge", write("charge"), sql(CONFLICT))
    )
    expect_try_later(t.post(handler, "/steps"))
    t.expect_effects("reserve")
    expect_fresh(t.post(handler, "/steps"))
    t.expect_effects("reserve", "charge")


@rule("existing_handler", "hooks")
def hook_runs_once_after_a_503_and_two_retries(t: Trial) -> None:
    handler = script(hook(), write(), sql(CONFLICT))
    expect_try_later(t.post(handler))
    first = t.post(handler)
    expect_replay(t.post(handler), first)
    t.expect_effects_after_hooks("order", "hook")


@rule("existing_handler", "log", "events")
def conflict_is_one_failed_event(t: Trial) -> None:
    events = Events(t)
    expect_try_later(t.post(script(sql(CONFLICT))))
    events.expect_once("failed 503", "/plain")
