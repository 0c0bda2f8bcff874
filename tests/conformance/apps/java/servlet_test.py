"""What the servlet filter does with the ways of a servlet to read and to respond.

run.sh runs this beside middleware_test.py. The handlers are in ServletFeatures.java.
"""

import http.client
from typing import Any

import pytest
from client import Response
from middleware_test import BODY_LIMIT, trial
from rules.requests import FORM, upload
from script import ORDER, THROW, script
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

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
        ("stream", A_FORM, 200, A_FORM["body"]),
        ("stream?a=1", A_FORM, 200, A_FORM["body"]),
        ("stream", A_FORM | {"body": b'{"share": "5%"}'}, 200, b'{"share": "5%"}'),
        ("stream", A_FORM | PARSED_EARLIER, 200, b""),
        ("field?a=1", A_FORM | {"body": b"a=x+y&&a&b=2&a=%3D=%26"}, 200, b"1,x y,,==&"),
        ("field?a=1", A_FORM, 200, None),
        ("field?a=1", A_FORM | PARSED_EARLIER, 200, None),
        ("field?a=1", A_FORM | {"method": "PUT"}, 200, None),
        ("field", A_FORM | {"content_type": f"{FORM}; charset=UTF-8"}, 200, b"2,\xe9"),
        ("field", A_FORM | {"body": b"a=5%"}, 400, b"page for 400"),
        ("field_in_utf_8", A_FORM | {"body": b"a=%C3%A9"}, 200, b"1"),
        ("writer?type=text/plain", {}, 200, None),
        ("writer?type=text/html", {}, 200, None),
        ("writer?type=application/json", {}, 200, None),
        ("explained", {}, 402, b"page for 402: no money, caf\xe9"),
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
    t: Trial, route: str, sent: dict[str, Any], status: int, body: bytes | None
) -> None:
    """A body of None depends on the container."""
    plain, first, replay = (
        t.post(ORDER, f"/servlet/{route}", key=key, **sent) for key in ("", t.key, t.key)
    )
    assert (plain.status, plain.body) == (status, plain.body if body is None else body)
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


@pytest.mark.parametrize("route", ["long", "long_text"])
def test_very_long_response_is_sent_but_not_kept(t: Trial, route: str) -> None:
    target = f"/servlet/{route}?size={9 << 20}"
    plain, first, retry = (t.post(ORDER, target, key=key) for key in ("", t.key, t.key))
    assert len(plain.body) == 9 << 20
    assert what_arrives(first) == what_arrives(plain)
    expect_problem(retry, 409, "response_not_kept")
    t.expect_effects("order", "order")


def test_stream_that_goes_on_leaves_before_its_end(t: Trial) -> None:
    client = http.client.HTTPConnection(t.address, timeout=60)
    headers = {"User": t.user, "Idempotency-Key": t.key, "Script": ORDER}
    client.request("POST", "/servlet/endless", b"", headers)
    with client.getresponse() as response:
        assert response.read(10) == b"tick,tick,"
    client.close()
    retry = t.start(ORDER, "/servlet/endless", body=b"").final_response()
    expect_problem(retry, 409, "response_not_kept")
    t.expect_effects("order")


def test_id_of_a_session_stays_out_of_links(t: Trial) -> None:
    assert b"jsessionid" in t.post(ORDER, "/servlet/session", key="").body
    assert t.post(ORDER, "/servlet/session").body == b"/a/b"


@pytest.mark.parametrize("sent", [{}, A_FORM, AN_UPLOAD])
def test_body_that_an_earlier_filter_has_used_up_is_refused(t: Trial, sent: dict[str, Any]) -> None:
    earlier_lines = len(t.log_lines())
    response = t.post(ORDER, "/own", **sent, headers=[("Earlier", "stream")])
    if sent is AN_UPLOAD and response.header("Server"):  # Jetty calls that upload malformed
        expect_fresh(response, 400)
    else:
        expect_fresh(response, 500)
        assert "before the filter that reads" in "".join(t.log_lines()[earlier_lines:])
    t.expect_effects()


def test_upload_that_the_container_has_parsed_cannot_be_read_as_a_stream(t: Trial) -> None:
    expect_fresh(t.post(ORDER, "/servlet/stream", **AN_UPLOAD), 500)
    assert any("getParts()" in line for line in t.log_lines())


def test_read_listener_gets_the_body(t: Trial) -> None:
    plain, first = (t.post(ORDER, "/servlet/listener", key=key) for key in ("", t.key))
    assert (plain.status, plain.body) == (first.status, first.body) == (200, b"{}")


def test_excluded_route_is_left_alone(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(t.post(ORDER, "/hooks/mail"))
    t.expect_effects("order", "order")


def test_temporary_500_includes_exceptions_on_its_route_only(t: Trial) -> None:
    expect_fresh(t.post(script(THROW), "/any/own"), 500)
    expect_fresh(t.post(ORDER, "/any/own"))
    key = new_key()
    expect_fresh(t.post(script(THROW), "/any/other", key=key), 500)
    expect_problem(t.post(ORDER, "/any/other", key=key), 409, "outcome_unknown")


def test_asynchronous_servlet_responds_and_is_not_replayed(t: Trial) -> None:
    plain, first = (t.post(ORDER, "/servlet/async", key=key) for key in ("", t.key))
    retry = t.start(ORDER, "/servlet/async").final_response()
    assert (plain.status, plain.body) == (first.status, first.body) == (200, b"early,{}")
    expect_problem(retry, 409, "response_not_kept")
    t.expect_effects("order", "order")
    assert any("/servlet/async responds asynchronously" in line for line in t.log_lines())


def test_redirect_after_a_lost_mark_is_not_stored(t: Trial) -> None:
    """Jetty has sent the redirect by then, and Tomcat has not."""
    with t.losing_marks():
        first = t.post(ORDER, "/servlet/redirect")
        retry = t.start(ORDER, "/servlet/redirect").final_response()
    assert first.status == (302 if first.header("Server") else 500)
    expect_problem(retry, 409, "outcome_unknown")
