"""A view of Flask finds its body unread, so it can still say how to read it."""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import Any

import flask
import pytest
from database import new_key
from services import Response

Start = Callable[..., Any]
URLENCODED = "application/x-www-form-urlencoded"
MULTIPART = "multipart/form-data; boundary=b"
UPLOAD = (
    b'--b\r\nContent-Disposition: form-data; name="file"; filename="a.txt"\r\n\r\n%b\r\n--b--\r\n'
)
FORMS = {URLENCODED: b"note=%b", MULTIPART: UPLOAD}


class Request(flask.Request):
    """A view can set this limit, as it can in Flask 3.1."""

    max_content_length: Any = None


def limited_service(start: Start, of_application: int | None, of_view: int) -> Any:
    service = start("flask", atomic=False)
    service.app.request_class = type("Limited", (Request,), {"max_content_length": of_application})

    @service.handle
    def handler(context: Any) -> Response:
        context.request.max_content_length = of_view
        return Response(201, text=str(len(context.request.form) + len(context.request.files)))

    return service


@pytest.mark.parametrize("size", [1000, 2**21], ids=["short", "long"])
@pytest.mark.parametrize("media_type", FORMS)
def test_view_lowers_the_limit(start: Start, keyed: bool, media_type: str, size: int) -> None:
    service = limited_service(start, of_application=None, of_view=500)
    assert service.post(keyed, FORMS[media_type] % (b"x" * size), media_type).status == 413


@pytest.mark.parametrize("size", [1000, 2**21], ids=["short", "long"])
def test_view_raises_the_limit_without_a_key(start: Start, size: int) -> None:
    service = limited_service(start, of_application=500, of_view=2**22)
    response = service.post(False, UPLOAD % (b"x" * size), MULTIPART)
    assert (response.status, response.text) == (201, "1")


def test_long_body_with_a_key_is_not_kept_beyond_the_limit_of_the_application(start: Start) -> None:
    service = limited_service(start, of_application=500, of_view=2**22)
    assert (service.post(True, UPLOAD % (b"x" * 2**21), MULTIPART).status, service.runs) == (
        413,
        0,
    )


def test_view_chooses_where_its_files_go(start: Start, keyed: bool) -> None:
    service, target = start("flask", atomic=False), io.BytesIO()

    @service.handle
    def handler(context: Any) -> Response:
        parser = context.request.make_form_data_parser()
        parser.stream_factory = lambda **_: target
        context.request.make_form_data_parser = lambda: parser
        assert context.request.files["file"].stream is target
        return Response(201, {"Content-Type": "text/plain"}, target.getvalue())

    assert service.post(keyed, UPLOAD % b"scan", MULTIPART).text == "scan"


def test_form_counts_by_its_bytes_although_the_principal_has_read_it(start: Start) -> None:
    service = start("flask", principal=lambda request: request.form.get("user", "someone"))
    service.handle(lambda context: None)
    key = new_key()
    service.post(key, b'{"a": 1, "b": 2}', URLENCODED)
    assert service.post(key, b'{"b":2,"a":1}', URLENCODED).is_replay
