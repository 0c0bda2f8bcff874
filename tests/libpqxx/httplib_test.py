"""Tests a protected route between the hooks of cpp-httplib. run.sh sets the environment."""

import json
from collections.abc import Callable

import pytest
from client import Response
from script import JSON, Action, Headers, at_commit, failure, in_attempts, script, sql, write
from trial import Trial, expect_fresh, expect_problem, expect_replay

Failing = Callable[[str], Action]

GUARANTEES = ["listed", "own"]  # both replay the cookie "basket"
TRACE = [("Trace", "first")]
SEEN = '["ann",202,"first"]'


def post(
    t: Trial,
    handler: str,
    earlier: Headers = TRACE,
    *,
    rules: str = "listed",
    erase: str = "Nothing",
    key: str | None = None,
) -> Response:
    headers = [("Rules", rules), ("Earlier", json.dumps(earlier)), ("Erase", erase)]
    return t.post(handler, "/hooked", headers=headers, key=key)


@pytest.mark.parametrize("rules", GUARANTEES)
@pytest.mark.parametrize("key", ["", None], ids=["without_key", "with_key"])
def test_handler_and_hooks_share_the_response(t: Trial, rules: str, key: str | None) -> None:
    response = post(t, script(write()), rules=rules, key=key)
    expect_fresh(response)
    assert response.header("Seen") == SEEN
    assert response.header("User-At-End") == "ann was served"


@pytest.mark.parametrize("when", [sql, at_commit], ids=["in_handler", "at_commit"])
def test_503_starts_from_the_response_of_the_hook(t: Trial, when: Failing) -> None:
    response = post(t, script(write(), when(in_attempts(1, failure("40001")))))
    expect_fresh(response, 503)
    assert (response.header("Trace"), response.header("Seen")) == ("first", None)


@pytest.mark.parametrize("rules", GUARANTEES)
def test_retry_gets_its_own_headers_from_the_hook(t: Trial, rules: str) -> None:
    first = post(t, script(write()), [*TRACE, ("Only-First", "yes")], rules=rules)
    retry = post(t, script(write()), [("Trace", "second")], rules=rules)
    expect_replay(retry, first)
    assert (first.header("Trace"), first.header("Only-First")) == ("first", "yes")
    assert (retry.header("Trace"), retry.header("Only-First")) == ("second", None)
    assert retry.header("Seen") == SEEN


@pytest.mark.parametrize("rules", GUARANTEES)
@pytest.mark.parametrize(
    "name, erase, count",
    [("Vary", "Nothing", 2), ("Vary", "Vary", 1), ("Set-Cookie", "Nothing", 2)],
    ids=["added", "replaced", "cookie"],
)
def test_header_of_both_is_as_without_a_key(
    t: Trial, rules: str, name: str, erase: str, count: int
) -> None:
    handler = script(write(), headers=[*JSON, (name, "basket=handler")])
    expected = ", ".join(["session=hook", "basket=handler"][-count:])
    for key in ["", None, None]:
        response = post(t, handler, [(name, "session=hook")], rules=rules, erase=erase, key=key)
        assert response.header(name) == expected
    assert response.is_replay


def test_cookie_of_the_hook_is_not_stored(t: Trial) -> None:
    first = post(t, script(write()), [("Set-Cookie", "basket=first")])
    retry = post(t, script(write()), [("Set-Cookie", "basket=second")])
    expect_replay(retry, first)
    assert retry.header("Set-Cookie") == "basket=second"


def test_type_of_the_body_is_stored_even_if_the_hook_has_set_it(t: Trial) -> None:
    handler = script(write(), headers=[], body=b"a,b")
    first = post(t, handler, [("Content-Type", "text/csv")])
    retry = post(t, handler, [("Content-Type", "text/html")])
    expect_replay(retry, first)
    assert first.header("Content-Type") == retry.header("Content-Type") == "text/csv"


@pytest.mark.parametrize("key", ["", None], ids=["without_key", "with_key"])
def test_handler_can_remove_a_header_of_the_hook(t: Trial, key: str | None) -> None:
    assert post(t, script(write()), erase="Trace", key=key).header("Trace") is None


@pytest.mark.parametrize("when", [sql, at_commit], ids=["in_handler", "at_commit"])
def test_problem_has_only_the_headers_of_the_hook(t: Trial, when: Failing) -> None:
    response = post(t, script(write(), when(failure("40001"))), erase="Trace")
    expect_problem(response, 503, "service_unavailable")
    assert (response.header("Trace"), response.header("Seen")) == ("first", None)
    assert response.header("User-At-End") == "ann"


@pytest.mark.parametrize("owner", ["hook", "handler"])
@pytest.mark.parametrize("rules, status", [("listed", 500), ("own", 201)])
def test_stream_is_released_once(t: Trial, owner: str, rules: str, status: int) -> None:
    headers = [("Rules", rules), ("Earlier", "[]"), ("Stream", owner)]
    response = t.post(script(write(), headers=[], body=b""), "/hooked", headers=headers)
    assert (response.status, response.body == b"A") == (status, status == 201)
    t.wait_until(lambda: int(t.post(route="/streams").body) <= 0, "the release of the stream")
    assert t.post(route="/streams").body == b"0"
