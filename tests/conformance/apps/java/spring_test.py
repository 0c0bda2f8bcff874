"""The servlet filter before Spring MVC. The controllers are in SpringRoutes.java."""

import http.client

import pytest
from client import Response
from middleware_test import trial
from rules.requests import FORM
from script import ORDER
from trial import Trial, expect_fresh, expect_problem, expect_replay

__all__ = ["trial"]  # the fixture t


def what_arrives(response: Response) -> tuple[object, ...]:
    names = "Content-Type", "Location"
    return response.status, response.body, [response.header(name) for name in names]


@pytest.mark.parametrize(
    ("route", "status", "body", "code"),
    [
        ("completed", 200, b"ordered", "response_not_kept"),
        ("future", 201, b"ordered", "response_not_kept"),
        ("callable", 200, b"ordered", "response_not_kept"),
        ("nested", 200, b"ordered", "response_not_kept"),
        ("stream", 200, b"begun,ordered", "response_not_kept"),
        ("writer", 200, b"begun,ordered", "response_not_kept"),
        ("future_refused", 400, b"page for 400", "response_not_kept"),
        ("future_broken", 500, b"page for 500", "outcome_unknown"),
        ("timeout", 503, b"page for 503", "outcome_unknown"),
    ],
)
def test_asynchronous_response_is_as_without_a_key_and_its_retry_does_not_run(
    t: Trial, route: str, status: int, body: bytes, code: str
) -> None:
    plain, first = (t.post(ORDER, f"/spring/{route}", key=key) for key in ("", t.key))
    # The first response has left before its key is closed, so the key can still be in progress.
    retry = t.start(ORDER, f"/spring/{route}").final_response()
    assert (plain.status, plain.body) == (status, body)
    assert what_arrives(first) == what_arrives(plain)
    expect_problem(retry, 409, code)
    if code == "response_not_kept":
        assert retry.json()["first_status"] == status
    t.expect_effects("order", "order")


def test_future_that_fails_with_a_429_lets_the_retry_run(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(t.start(ORDER, "/spring/future_limited").final_response(), 429)
    t.expect_effects("order", "order")


def test_stream_leaves_as_it_comes_while_its_key_is_in_progress(t: Trial) -> None:
    client = http.client.HTTPConnection(t.address, timeout=60)
    with t.closed_gate():
        client.request("POST", "/spring/stream", b"", {"User": t.user, "Idempotency-Key": t.key})
        response = client.getresponse()
        assert response.read(6) == b"begun,"
        t.wait_at_gate()
        assert t.stored("response_body ? 'first_status'") is False
    assert response.read() == b"ordered"
    client.close()


@pytest.mark.parametrize(("route", "status"), [("nothing", 200), ("refused", 400)])
def test_controller_that_writes_nothing_keeps_its_status(t: Trial, route: str, status: int) -> None:
    first = t.post(ORDER, f"/spring/{route}")
    expect_fresh(first, status)
    expect_replay(t.post(ORDER, f"/spring/{route}"), first)
    t.expect_effects("order")


@pytest.mark.parametrize("query", ["", "?page=1"])
def test_request_body_of_a_form_is_as_without_a_key(t: Trial, query: str) -> None:
    plain, first, replay = (
        t.post(ORDER, f"/spring/form{query}", key=key, content_type=FORM, body=b"b=x%20y&a=1")
        for key in ("", t.key, t.key)
    )
    assert (plain.status, plain.body[:3]) == (200, b"b=x")
    expect_replay(replay, first)
    assert what_arrives(plain) == what_arrives(first) == what_arrives(replay)
    t.expect_effects("order", "order")
