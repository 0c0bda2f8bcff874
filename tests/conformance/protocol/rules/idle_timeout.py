"""A handler that leaves its transaction idle for too long, so that PostgreSQL ends the session."""

from collections.abc import Callable

from rules import rule
from script import COUNT, Action, action, script, step, write
from trial import Failure, Trial, expect, expect_fresh

SETTING = "idle_in_transaction_session_timeout"
READ_LIMIT = action("query", f"SELECT current_setting('{SETTING}')")
LIMITS_IN_MILLISECONDS = (200, 1000, 5000)


def idle_once(t: Trial, route: str, handler_of: Callable[[Action], str]) -> None:
    """Sends a request whose handler sleeps for longer than the limit, and expects a 503.

    A new value of idempotency.idle_timeout would not reach the sessions that are open, so a trigger
    shortens the limit during idempotency_open. On a slow machine, that limit can end the session
    before the handler has begun, and then the next limit is tried.
    """
    for limit in LIMITS_IN_MILLISECONDS:
        handler = handler_of(action("sleep", str(2 * limit)))
        with t.trigger_on_key("claim", f"SELECT set_config('{SETTING}', '{limit}', true)"):
            response = t.post(handler, route)
        expect_fresh(response, 503)
        if t.attempts() > 0:
            return
    raise Failure("the handler has never begun")


def add_rule(name: str, route: str, handler_of: Callable[..., str], *needs: str) -> None:
    @rule("idle_timeout", *needs, name=name)
    def test(t: Trial) -> None:
        idle_once(t, route, lambda sleep: handler_of(COUNT, write("idle"), sleep))
        t.expect_attempts(1)
        t.expect_nothing_committed()

        retry = t.post(handler_of(write(), READ_LIMIT), route)
        expect_fresh(retry)
        expect(retry.json(), ["30min"], "the limit that idempotency_open sets")


add_rule("idle_handler_gets_503_and_does_not_run_again", "/plain", script)
add_rule(
    "idle_handler_that_goes_on_gets_503_and_does_not_run_again",
    "/plain",
    lambda *actions: script(*actions, write("late")),
)
add_rule(
    "idle_step_gets_503_and_does_not_run_again",
    "/steps",
    lambda *actions: script(step("wait", *actions)),
    "steps",
)
