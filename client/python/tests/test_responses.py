"""Which responses commit, which are stored, and which are an error."""

import pytest
from database import effects, new_key, sql, stored_keys
from django.http import StreamingHttpResponse
from django.test import Client
from services import Response

ELSEWHERE = {"Location": "/elsewhere"}


@pytest.mark.parametrize("status, headers", [(307, ELSEWHERE), (308, ELSEWHERE), (302, {})])
def test_redirect_that_would_undo_a_write_is_an_error(service, caplog, status, headers):
    @service.handle
    def handler(context):
        context.write("order")
        return Response(status, headers)

    assert service.post().status == 500
    assert (effects(), stored_keys()) == ([], 0)
    assert any(service.path in line and "303" in line for line in caplog.messages)


def test_307_without_a_write_is_sent(service):
    sql("INSERT INTO effects VALUES ('old')")

    @service.handle
    def handler(context):
        context.execute("SELECT name FROM effects FOR UPDATE")
        return Response(307, ELSEWHERE)

    response = service.post()
    assert (response.status, response.headers["Location"]) == (307, "/elsewhere")


def test_307_without_a_key_commits(service):
    @service.handle
    def handler(context):
        context.write("order")
        return Response(307, ELSEWHERE)

    assert (service.post(key=False).status, effects()) == (307, ["order"])


@pytest.mark.parametrize("status", [201, 303])
def test_success_without_a_statement_gets_one_warning(service, caplog, status):
    service.handle(lambda context: Response(status, {**ELSEWHERE, "Content-Type": "text/html"}))
    assert [service.post(name=name).status for name in "ab"] == [status, status]
    assert caplog.text.count("ran no statement") == 1


def test_form_that_is_shown_again_gets_no_warning(service, caplog):
    service.handle(lambda context: Response(200, {"Content-Type": "text/html"}))
    assert (service.post().status, caplog.messages) == (200, [])


def test_retry_of_a_redirect_with_a_secret_is_a_conflict(service):
    @service.handle
    def handler(context):
        context.write("token")
        context.idempotency.one_time_secret()
        return Response(303, ELSEWHERE)

    key = new_key()
    assert [service.post(key).status for _ in range(2)] == [303, 409]
    assert effects() == ["token"]


@pytest.mark.parametrize("atomic", [True, False])
def test_stream_of_django_keeps_its_phrase_and_gets_no_type(start, atomic):
    service = start("django", atomic=atomic)

    def as_stream(view):
        def stream(request, name):
            response = StreamingHttpResponse([b"a", b"b"], status=202, reason="Queued")
            del response["Content-Type"]
            return response

        stream.service = service
        return stream

    service.add_route(None, as_stream)
    with service.options():
        response = Client().post(f"{service.path}/a", HTTP_IDEMPOTENCY_KEY=new_key())
    assert (response.reason_phrase, response.getvalue()) == ("Queued", b"ab")
    assert "Content-Type" not in response


@pytest.mark.parametrize("atomic", [True, False])
def test_response_with_a_length_is_not_chunked_too(start, kind, atomic):
    """Some HTTP servers pass both headers on, and strict clients refuse such a response."""
    service = start(kind, atomic=atomic)
    service.handle(lambda context: Response(201, {"Transfer-Encoding": "chunked"}, [b"[1,", b"2]"]))
    assert {"Content-Length", "Transfer-Encoding"} - service.post().headers.keys()
