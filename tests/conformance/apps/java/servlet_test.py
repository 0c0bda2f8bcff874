"""What the servlet filter does with the ways of a servlet to read and to respond.

run.sh runs this beside middleware_test.py. The handlers are in ServletFeatures.java.
"""
from typing import Any

import pytest
from client import Response
from middleware_test import BODY_LIMIT, trial
from rules.requests import FORM, upload
from script import ORDER
from trial import Trial, expect_fresh, expect_problem, expect_replay

__all__ = ["trial"]  # the fixture t

UPLOAD_TYPE, UPLOAD = upload("first", b"\xff", "a=2")
A_FORM: dict[str, Any] = {"content_type": FORM, "body": b"a=2&a=%C3%A9"}
AN_UPLOAD: dict[str, Any] = {"content_type": UPLOAD_TYPE, "body": UPLOAD}
PARSED_EARLIER: dict[str, Any] = {"headers": [("Earlier", "parameter")]}


def what_arrives(response: Response) -> tuple[object, ...]:
    names = "Content-Type", "Location", "Error-Page"
    return response.status, response.body, [response.header(name) for name in names]


@pytest.mark.parametrize(
    ("route", "sent", "status", "body"),
    [
        ("reader", {"content_type": "text/csv; charset=UTF-8", "body": b"\xc3\xa9"}, 200, b"\xe9"),
        ("stream", {"body": b"\0\xff"}, 200, b"\0\xff"),
        ("stream", A_FORM | {"method": "PUT"}, 200, A_FORM["body"]),
        ("field?a=1", A_FORM, 200, "1,2,é".encode()),
        ("field?a=1", A_FORM | PARSED_EARLIER, 200, "1,2,é".encode()),
        ("field", AN_UPLOAD, 200, b"2"),
        ("file", AN_UPLOAD, 200, b"\xff"),
        ("file", AN_UPLOAD | PARSED_EARLIER, 200, b"\xff"),
        ("image", AN_UPLOAD | {"body": b"--first--\r\n"}, 200, b"\0\xff"),
        ("page", {}, 200, "café".encode()),
        ("reset", {}, 200, b"kept"),
        ("forward", {}, 200, b"\0\xff"),
        ("view", {}, 200, "café".encode()),
        ("include", {}, 200, b"{}"),
        ("redirect", {}, 302, b""),
        ("missing", {}, 404, b"page for 404"),
    ],
)
def test_response_is_the_same_without_a_key_and_in_a_replay(
    t: Trial, route: str, sent: dict[str, Any], status: int, body: bytes
) -> None:
    plain, first, replay = (
        t.post(ORDER, f"/servlet/{route}", key=key, **sent) for key in ("", t.key, t.key)
    )
    assert (plain.status, plain.body) == (status, body)
    expect_fresh(first, status)
    expect_replay(replay, first)
    assert what_arrives(plain) == what_arrives(first) == what_arrives(replay)
    t.expect_effects("order", "order")


@pytest.mark.parametrize("sent", [A_FORM, AN_UPLOAD])
def test_form_that_an_earlier_filter_has_parsed_counts(t: Trial, sent: dict[str, Any]) -> None:
    expect_fresh(t.post(ORDER, "/own", **sent, **PARSED_EARLIER))
    other = sent | {"body": sent["body"].replace(b"2", b"3")}
    expect_problem(t.post(ORDER, "/own", **other, **PARSED_EARLIER), 422, "idempotency_key_reuse")


def test_limit_holds_for_forms_and_uploads(t: Trial) -> None:
    content = b"a" * BODY_LIMIT
    for media_type, body in (FORM, b"a=" + content), upload("first", content):
        response = t.post(ORDER, "/own", content_type=media_type, body=body)
        expect_problem(response, 413, "content_too_large")
    t.expect_effects()


def test_response_that_has_left_early_is_not_replayed(t: Trial) -> None:
    t.post(ORDER, "/servlet/late_error")
    expect_problem(t.post(ORDER, "/servlet/late_error"), 409, "response_not_kept")
    t.expect_effects("order")


def test_id_of_a_session_stays_out_of_links(t: Trial) -> None:
    assert b"jsessionid" in t.post(ORDER, "/servlet/session", key="").body
    assert t.post(ORDER, "/servlet/session").body == b"/a/b"


@pytest.mark.parametrize("sent", [{}, A_FORM, AN_UPLOAD])
def test_body_that_an_earlier_filter_has_used_up_is_refused(t: Trial, sent: dict[str, Any]) -> None:
    expect_fresh(t.post(ORDER, "/own", **sent, headers=[("Earlier", "stream")]), 500)
    assert any("before the filter that reads" in line for line in t.log_lines())
    t.expect_effects()


def test_form_cannot_be_read_as_a_stream(t: Trial) -> None:
    expect_fresh(t.post(ORDER, "/servlet/stream", key="", **A_FORM), 200)
    expect_fresh(t.post(ORDER, "/servlet/stream", **A_FORM), 500)
    assert any("getParameter()" in line for line in t.log_lines())
    expect_problem(t.post(ORDER, "/servlet/stream", **A_FORM), 409, "outcome_unknown")
    t.expect_effects("order", "order")


def test_asynchronous_servlet_responds_and_is_not_replayed(t: Trial) -> None:
    plain, first, retry = (t.post(ORDER, "/servlet/async", key=key) for key in ("", t.key, t.key))
    assert (plain.status, plain.body) == (first.status, first.body) == (200, b"early,{}")
    expect_problem(retry, 409, "response_not_kept")
    t.expect_effects("order", "order")
    assert any("/servlet/async responds asynchronously" in line for line in t.log_lines())


def test_redirect_does_not_leave_after_a_lost_mark(t: Trial) -> None:
    with t.losing_marks():
        expect_fresh(t.post(ORDER, "/servlet/redirect"), 500)
    expect_problem(t.post(ORDER, "/servlet/redirect"), 409, "outcome_unknown")
