"""A route that requires a key, and a request without a user, whose key could protect nothing."""

from rules import rule
from rules.events import Events
from rules.guests import new_guest
from rules.log import the_line_with
from script import ORDER
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

REQUIRED = "/required"


def expect_refusal(t: Trial) -> None:
    expect_problem(t.post(ORDER, REQUIRED, key=new_key(), user=""), 401, "unknown_principal")


@rule("existing_handler", "required_key")
def required_key_without_a_user_gets_401(t: Trial) -> None:
    """The client relies on its key, so the handler must not run unprotected."""
    expect_refusal(t)
    t.expect_attempts(0)
    t.expect_effects()


@rule("existing_handler", "required_key", "optional_key")
def request_without_a_user_and_a_key_passes_where_a_key_is_required(t: Trial) -> None:
    """The application's own authentication has to respond to it."""
    expect_fresh(t.post(ORDER, REQUIRED, key="", user=""))
    t.expect_effects("order")


@rule("existing_handler", "required_key", "guests")
def required_key_of_a_guest_is_replayed(t: Trial) -> None:
    headers = [("Guest", new_guest())]
    first = t.post(ORDER, REQUIRED, user="", headers=headers)
    expect_fresh(first)
    expect_replay(t.post(ORDER, REQUIRED, user="", headers=headers), first)


@rule("existing_handler", "required_key", "log", "guests")
def required_key_without_a_user_is_logged_with_its_remedies(t: Trial) -> None:
    for _ in range(2):
        expect_refusal(t)
    line = the_line_with(t, REQUIRED, "guest")
    expect("exclude" in line, True, f'the word "exclude" in {line!r}')


@rule("existing_handler", "required_key", "log", "events")
def required_key_without_a_user_is_a_refused_event(t: Trial) -> None:
    events = Events(t)
    expect_refusal(t)
    events.expect_once("refused 401 unknown_principal", REQUIRED)
