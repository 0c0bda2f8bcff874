"""A retry meets a key that is plain, or under the service's second secret or an unknown one."""

import secrets
from collections.abc import Iterator

from client import Response
from peer import Peer
from rules import rule, rule_for_both
from rules.own_commits import OWN
from rules.requests import expect_reuse
from rules.sealing import expect_other_secret
from script import COUNT, ORDER, THROW, script, step, write
from sealing import Secret
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

CORRECTED = b'{"corrected": true}'
FOLLOWED = "?step=2"


def earlier_peers(t: Trial, route: str) -> Iterator[Peer]:
    """Yields a process from before a rotation, and one from before sealing, each with a new key."""
    for secret in Secret(t.secrets[1]), None:
        t.key = new_key()
        yield Peer(t, route, secret)


def foreign_peer(t: Trial, route: str) -> Peer:
    t.key = new_key()
    return Peer(t, route, Secret(secrets.token_hex(32)))


def expect_stored(response: Response, status: int, body: bytes) -> None:
    expect((response.status, response.is_replay, response.body), (status, True, body), "replay")


@rule_for_both("sealing")
def key_of_another_secret_is_replayed_or_refused(t: Trial, route: str) -> None:
    for peer in earlier_peers(t, route):
        peer.respond(b"[7]")
        expect_stored(t.post(ORDER, route), 201, b"[7]")
        expect_reuse(t.post(ORDER, route, body=CORRECTED))

    foreign_peer(t, route).respond(b"[7]")
    expect_other_secret(t.post(ORDER, route))
    expect_other_secret(t.post(ORDER, route, body=CORRECTED))
    t.expect_attempts(0)


@rule_for_both("sealing", "log")
def unknown_secret_is_logged_with_its_label(t: Trial, route: str) -> None:
    secret = Secret(secrets.token_hex(32))
    Peer(t, route, secret).respond(b"[7]")
    expect_other_secret(t.post(ORDER, route))

    def is_logged() -> bool:
        words = [secret.label.hex(), "IDEMPOTENCY_SECRET"]
        return any(all(word in line for word in words) for line in t.log_lines())

    t.wait_until(is_logged, "a line with the label and the name of the variable")
    for value in t.secrets:
        expect(any(value in line for line in t.log_lines()), False, "a secret is in the log")


@rule_for_both("sealing", "existing_handler")
def draft_of_another_secret_is_not_taken_for_a_changed_request(t: Trial, route: str) -> None:
    for peer in earlier_peers(t, route):
        peer.respond(b"[7]", 200, form_keys=[t.key], by_script=True)
        expect_stored(t.post(ORDER, route), 200, b"[7]")

        corrected = t.post(ORDER, route, body=CORRECTED)
        expect_fresh(corrected)
        expect_replay(t.post(ORDER, route, body=CORRECTED), corrected)
        expect(t.stored("response_body ? 'base64'"), True, "the new response is sealed")

    foreign_peer(t, route).respond(b"[7]", 200, form_keys=[t.key], by_script=True)
    expect_other_secret(t.post(ORDER, route))
    t.expect_attempts(2)


@rule("sealing", "own_commits", "status_307", "queries")
def own_307_of_another_secret_is_followed_once(t: Trial) -> None:
    location = [("Location", FOLLOWED)]
    for peer in earlier_peers(t, OWN):
        peer.respond_after_a_write(b"", 307, location)
        expect_stored(t.post(ORDER, OWN), 307, b"")
        first = t.post(ORDER, OWN + FOLLOWED)
        expect_fresh(first)
        expect_replay(t.post(ORDER, OWN + FOLLOWED), first)

    foreign_peer(t, OWN).respond_after_a_write(b"", 307, location)
    expect_other_secret(t.post(ORDER, OWN))
    expect_other_secret(t.post(ORDER, OWN + FOLLOWED))
    t.expect_attempts(2)


@rule("sealing", "own_commits", "status_307", "queries")
def own_sealed_307_can_be_followed_only_if_it_changes_the_query(t: Trial) -> None:
    expect_fresh(t.post(script(write(), status=307, headers=[("Location", "/new")]), OWN), 307)
    expect_reuse(t.post(ORDER, OWN + FOLLOWED))

    t.key = new_key()
    expect_fresh(t.post(script(write(), status=307, headers=[("Location", FOLLOWED)]), OWN), 307)
    expect_fresh(t.post(ORDER, OWN + FOLLOWED))


@rule("sealing", "steps")
def steps_of_another_secret_are_finished_once(t: Trial) -> None:
    steps = [step("reserve", COUNT), step("charge", write("charge"))]
    for peer in earlier_peers(t, "/steps"):
        peer.finish_step("reserve", b'["seat"]')
        expect_fresh(t.post(script(*steps, THROW), "/steps"), 500)
        first = t.post(script(*steps), "/steps")
        expect((first.status, first.json()), (201, ["seat"]), "response")
        expect_replay(t.post(script(THROW), "/steps"), first)

    foreign_peer(t, "/steps").finish_step("reserve", b'["seat"]')
    expect_other_secret(t.post(script(*steps), "/steps"))
    t.expect_attempts(0)
    t.expect_effects("charge", "charge")


@rule("sealing", "own_commits")
def own_open_case_of_another_secret_is_no_reuse(t: Trial) -> None:
    for peer in earlier_peers(t, OWN):
        peer.respond_after_a_write(b"", 500)
        refusal = t.post(ORDER, OWN)
        expect_problem(refusal, 409, "outcome_unknown")
        expect(refusal.json().get("first_status"), 500, "first_status")

        t.value("SELECT idempotency_resolve(%s, %s, 201, '[7]')", t.user, t.key)
        expect_stored(t.post(ORDER, OWN), 201, b"[7]")

    foreign_peer(t, OWN).respond_after_a_write(b"", 500)
    expect_other_secret(t.post(ORDER, OWN))
    t.expect_attempts(0)
