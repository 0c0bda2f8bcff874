"""Retries go from library to library, across an update from format 5 and a change of the secret.

Whatever the pair, nothing is written twice, and no retry is told that it has reused its key.
"""

from collections.abc import Iterator

import pytest
from client import Response
from rules.requests import FORM
from rules.sealing import expect_other_secret
from running import LIBRARIES, OLD, post
from script import HTML, ORDER, RANDOM, THROW, script, step, write
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

EVERYBODY = [*LIBRARIES, *OLD, "before_rotation", "foreign"]
WITH_FORMS = [name for name in EVERYBODY if name not in ("stage", "go", "java")]
WITH_STEPS = [*WITH_FORMS, "stage", "plain_stage"]
PLAIN = [*OLD, "plain_stage"]


def can_read(reader: str, writer: str) -> bool:
    has_both_secrets = reader in LIBRARIES
    return (
        writer in (reader, *PLAIN) or has_both_secrets and writer in (*LIBRARIES, "before_rotation")
    )


def each_with_a_new_key(t: Trial, services: list[str]) -> Iterator[str]:
    for service in services:
        print("the retry goes to", service)
        t.key = new_key()
        t.take_effects()
        yield service


def expect_replay_if_readable(retry: Response, response: Response, second: str, first: str) -> None:
    if can_read(second, first):
        expect_replay(retry, response)
    else:
        expect_other_secret(retry)


@pytest.mark.parametrize("first", EVERYBODY)
def test_response(t: Trial, first: str) -> None:
    for second in each_with_a_new_key(t, EVERYBODY):
        response = post(t, first, "/own", ORDER)
        expect_fresh(response)
        expect_replay_if_readable(post(t, second, "/own", ORDER), response, second, first)
        expect_replay(post(t, first, "/own", ORDER), response)
        t.expect_effects("order")


@pytest.mark.parametrize("first", WITH_FORMS)
def test_draft_of_an_autosave(t: Trial, first: str) -> None:
    def save(service: str, text: str) -> Response:
        form = f"idempotency_key={t.key}&text={text}".encode()
        return post(t, service, "/own", ORDER, form, FORM, [("Sec-Fetch-Mode", "cors")])

    for second in each_with_a_new_key(t, WITH_FORMS):
        draft = save(first, "a")
        expect_fresh(draft)
        expect_replay_if_readable(save(second, "a"), draft, second, first)
        t.expect_effects("order")
        if can_read(second, first):
            changed = save(second, "b")
            expect_fresh(changed)
            expect_replay(save(second, "b"), changed)
            t.expect_effects("order", "order")


@pytest.mark.parametrize("first", [name for name in EVERYBODY if name not in OLD])
def test_page(t: Trial, first: str) -> None:
    page = script(write(), RANDOM, status=200, headers=HTML)
    for second in each_with_a_new_key(t, EVERYBODY):
        response = post(t, first, "/own", page)
        expect_fresh(response, 200)
        expect_replay_if_readable(post(t, second, "/own", ORDER), response, second, first)
        t.expect_effects("order")


@pytest.mark.parametrize("first", EVERYBODY)
def test_307_that_adds_a_query(t: Trial, first: str) -> None:
    moved = script(write("visit"), status=307, headers=[("Location", "?step=2")], body=b"")
    for second in each_with_a_new_key(t, EVERYBODY):
        redirect = post(t, first, "/own", moved)
        expect_fresh(redirect, 307)
        expect_replay_if_readable(post(t, second, "/own", moved), redirect, second, first)
        followed = post(t, second, "/own?step=2", ORDER)
        if can_read(second, first):
            expect_fresh(followed)
            expect_replay(post(t, second, "/own?step=2", ORDER), followed)
        else:
            expect_other_secret(followed)
        post(t, first, "/own?step=2", ORDER)
        t.expect_effects("visit", "order")


@pytest.mark.parametrize("first", WITH_STEPS)
def test_request_between_two_steps(t: Trial, first: str) -> None:
    reserve, pay = step("reserve", write("seat"), RANDOM), step("pay", write("payment"))
    for second in each_with_a_new_key(t, WITH_STEPS):
        expect_fresh(post(t, first, "/steps", script(reserve, THROW)), 500)
        retry = post(t, second, "/steps", script(reserve, pay))
        if can_read(second, first):
            expect_fresh(retry)
        else:
            expect_other_secret(retry)
        back = post(t, first, "/steps", script(reserve, pay))
        assert back.status == 201 or back.json()["reason"] == "other_secret"
        t.expect_effects("seat", "payment")


@pytest.mark.parametrize("first", EVERYBODY)
def test_open_case(t: Trial, first: str) -> None:
    for second in each_with_a_new_key(t, EVERYBODY):
        expect_fresh(post(t, first, "/own", script(write(), status=502)), 502)
        refusal = post(t, second, "/own", ORDER)
        expect_problem(refusal, 409, "outcome_unknown")
        assert ("first_status" in refusal.json()) == can_read(second, first)

        t.value("SELECT idempotency_resolve(%s, %s, 201, '[7]')", t.user, t.key)
        settled = Response(201, [], b"[7]")
        expect_replay_if_readable(post(t, second, "/own", ORDER), settled, second, first)
        t.expect_effects("order")
