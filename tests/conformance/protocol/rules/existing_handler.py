"""The handler was there before the library, so a key must change nothing but the retry."""

from client import Response
from rules import rule, rule_for_both
from rules.own_commits import OWN
from rules.requests import FORM
from script import HTML, RANDOM, THROW
from script import action, failure, in_attempts, script, write
from trial import Trial, expect, expect_fresh, expect_replay, new_key

PAGE = script(RANDOM, status=200, headers=HTML, body=b"<p>Which address?")
REDIRECT = script(write(), status=303, headers=[("Location", "/sent")], body=b"")


@rule("existing_handler", "optional_key", "transactions")
def request_without_a_key_keeps_its_write_after_an_error(t: Trial) -> None:
    """It may have counted a failed login."""
    expect_fresh(t.post(script(write("one"), status=401), key=""), 401)
    expect_fresh(t.post(script(write("other"), THROW), key=""), 500)
    t.expect_effects("one", "other")


@rule_for_both("existing_handler", "watching")
def page_whose_only_effect_is_a_cookie_runs_again(t: Trial, route: str) -> None:
    """A replay would lack the cookie, and so lose what the customer has put into the cart."""
    cookie = ("Set-Cookie", "cart=A-1")
    for status, headers in (200, [*HTML, cookie]), (303, [("Location", "/cart"), cookie]):
        t.key = new_key()
        for _ in range(2):
            handler = script(RANDOM, status=status, headers=headers, body=b"<p>Added")
            expect_fresh(t.post(handler, route), status)

        t.key = new_key()
        handler = script(write(), status=status, headers=headers, body=b"<p>Added")
        expect_fresh(t.post(handler, route), status)
        expect(t.post(handler, route).is_replay, True, "a replay after a write")
        expect(t.take_effects(), ["order"], "effects")


@rule_for_both("existing_handler", "watching", "form_keys")
def corrected_form_is_replayed_once_it_has_written(t: Trial, route: str) -> None:
    def submit(address: str, handler: str) -> Response:
        body = f"idempotency_key={t.key}&address={address}".encode()
        return t.post(handler, route, body=body, content_type=FORM, key="")

    expect_fresh(submit("", PAGE), 200)
    sent = submit("a", REDIRECT)
    expect_fresh(sent, 303)
    expect_replay(submit("a", REDIRECT), sent)
    t.expect_effects("order")


@rule("existing_handler", "catch", "transactions")
def conflict_behind_a_200_is_not_stored(t: Trial) -> None:
    """own_conflict_behind_a_200_is_not_stored is the same rule for own commits."""
    response = t.post(script(action("catch", in_attempts(1, failure("40P01"))), status=200))
    # A library without a savepoint for each statement cannot commit after the error.
    expect(response.status in (200, 500, 503), True, f"a 200, 500 or 503 in {response}")
    expect_fresh(t.post())
    t.expect_effects("order")


def post_in_outer_transaction(t: Trial, ending: str) -> Response:
    return t.start(script(write(), RANDOM), OWN, headers=[("Outer", ending)]).final_response()


@rule("own_commits", "outer_commit")
def own_success_is_stored_after_the_outer_commit(t: Trial) -> None:
    first = post_in_outer_transaction(t, "commit")
    expect_fresh(first)
    expect_replay(post_in_outer_transaction(t, "commit"), first)
    t.expect_effects("order")


@rule("own_commits", "outer_commit")
def own_retry_runs_after_the_outer_commit_has_failed(t: Trial) -> None:
    expect_fresh(post_in_outer_transaction(t, "fail"), 500)
    t.expect_effects()
    expect_fresh(post_in_outer_transaction(t, "commit"))
    t.expect_effects("order")
