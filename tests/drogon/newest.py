"""Middlewares and streams, which Drogon 1.9.0 does not have. The service has request streams on."""

import contextlib
import http.client
from collections.abc import Callable

from own_commits import expect_stream_is_sent_once
from script import RANDOM, script, write
from trial import Trial, expect, expect_fresh, expect_replay, new_key

TESTS: list[Callable[[Trial], None]] = []
ONE = script(write(), body=b"1")


def test(function: Callable[[Trial], None]) -> Callable[[Trial], None]:
    TESTS.append(function)
    return function


def status_of_chunked(t: Trial, route: str) -> int:
    headers = {"Idempotency-Key": t.key, "User": t.user, "Script": ONE}
    with contextlib.closing(http.client.HTTPConnection(t.address, timeout=30)) as connection:
        connection.request("POST", route, iter([b"[", b"3]"]), headers)
        return connection.getresponse().status


@test
def middleware_changes_a_response_once(t: Trial) -> None:
    for route in ("/envelope", "/own_envelope", "/once", "/own_once"):
        responses = [t.post(ONE, route, key=key) for key in ["", *2 * [new_key()]]]
        expect([r.json() for r in responses], 3 * [{"data": 1}], f"bodies of {route}")
        expect(t.take_effects(), ["order", "order"], f"effects of {route}")


@test
def middleware_changes_json_in_place_once(t: Trial) -> None:
    for key in ("", t.key, t.key):
        expect(t.post(route="/json", key=key).json(), {"middleware": 1}, "body")


@test
def middlewares_before_ours_run_once(t: Trial) -> None:
    for route in ("/once", "/own_once"):
        expect(t.post(ONE, route, key=new_key()).header("Runs"), "1", f"runs in {route}")


@test
def async_stream_is_refused(t: Trial) -> None:
    expect_fresh(t.post(route="/async_stream"), 500)
    t.expect_nothing_committed()


@test
def async_stream_is_sent_once_with_own_commits(t: Trial) -> None:
    expect_stream_is_sent_once(t, "/own_async_stream")


@test
def streamed_upload_is_refused(t: Trial) -> None:
    for route in ("/upload", "/own_upload"):
        expect_fresh(t.post(route=route, body=b"first"), 500)
        expect(status_of_chunked(t, route), 500, "status of a body in chunks")
        t.expect_nothing_committed()


@test
def streamed_upload_runs_without_a_key_or_a_user(t: Trial) -> None:
    expect_fresh(t.post(route="/upload", key=""))
    expect_fresh(t.post(route="/upload", user=""))


@test
def stream_handler_is_protected_if_there_is_no_body(t: Trial) -> None:
    first = t.post(route="/upload", body=b"")
    expect_fresh(first)
    expect_replay(t.post(route="/upload", body=b""), first)


@test
def other_handlers_are_protected_beside_request_streams(t: Trial) -> None:
    first = t.post(script(write(), RANDOM), body=b"[1]")
    expect_replay(t.post(body=b"[1]"), first)
    expect_fresh(t.post(body=b"[2]"), 422)
    expect(status_of_chunked(t, "/plain"), 422, "status of another body in chunks")
