"""Keys in format 2, which a service in Flask has stored.

Each framework replays them, and finishes their steps.
"""

import pathlib
import re
from unittest import mock

import pytest
from database import effects, new_key, sql

from pg_idempotency._base.keys import principal_id
from pg_idempotency._fingerprint.fingerprint import Fingerprints, ParsedForm
from pg_idempotency._fingerprint.forms import FIELD

ROWS = pathlib.Path(__file__).resolve().parents[3] / "tests/formats/2/rows.sql"
FORM = "application/x-www-form-urlencoded"


def key(number):
    return f"01890a5d-ac96-7b7c-8f89-37c3d0a6c00{number}"


@pytest.fixture
def service(start, kind):
    """A service with the paths and the stored keys of tests/formats/2."""
    principal = principal_id("flask")
    sql("INSERT INTO principals VALUES (%s) ON CONFLICT DO NOTHING", principal)
    for row in re.findall(f"^{principal}\t.*", ROWS.read_text(), re.MULTILINE):
        values = [
            None if value == r"\N" else value.replace("\\\\", "\\") for value in row.split("\t")
        ]
        marks = ", ".join(["%s"] * 8)
        sql(f"INSERT INTO idempotency_keys VALUES ({marks}, now(), 'infinity')", *values[:8])
    return start(kind, principal=lambda request: "flask", path="")


def test_form_is_replayed(service):
    service.handle(lambda context: None)
    body = f"{FIELD}={key(3)}&name=Zo%C3%AB+B&tags[]=a&tags[]=b".encode()
    response = service.post(False, body, FORM, name="form")
    assert (response.status, response.is_replay, response.text) == (200, True, "<p>10</p>")


@pytest.mark.parametrize("content, status", [("two words", 201), ("other words", 422)])
def test_upload_is_replayed_if_it_is_the_same(service, content, status):
    service.handle(lambda context: None)
    start = "--new\r\nContent-Disposition: form-data; name="
    body = f'{start}"title"\r\n\r\nreceipt\r\n{start}"file"; filename="a.txt"\r\n'
    body += f"Content-Type: text/plain\r\n\r\n{content}\r\n--new--\r\n"
    media_type = "multipart/form-data; boundary=new"
    assert service.post(key(4), body.encode(), media_type, name="upload").status == status
    assert service.runs == 0


def test_request_in_steps_goes_on_with_the_same_derived_key(service):
    @service.handle_in_steps
    def handler(context):
        reserved = context.step("reserve", lambda: context.write("reserved again"))
        assert reserved == context.idempotency.key("charge")
        context.step("finish", lambda: context.write("finished"))

    response = service.post(key(7), b'{"amount": 5}', name="steps")
    assert (response.status, effects()) == (201, ["finished"])


@pytest.mark.parametrize("atomic", [True, False])
def test_sealed_form_needs_no_older_fingerprint(server_log, start, kind, atomic):
    service, form_key = start(kind, atomic=atomic), new_key()
    service.handle(lambda context: context.write("order"))
    with mock.patch.object(Fingerprints, "older", side_effect=AssertionError):
        bodies = b"a=1", b"a=1", b"a=2"
        assert [service.post(form_key, body, FORM).status for body in bodies] == [201, 201, 422]
    assert "idempotency_open" in server_log() and "older_fingerprints" not in server_log()


def test_our_copy_of_an_upload_is_closed_before_the_handler_runs(start, kind):
    service, closed = start(kind), []
    body = b'--b\r\nContent-Disposition: form-data; name="f"; filename="a"\r\n\r\n1\r\n--b--\r\n'
    with mock.patch.object(
        ParsedForm, "close", autospec=True, side_effect=ParsedForm.close
    ) as close:

        @service.handle
        def handler(context):
            closed.extend(file.closed for *_, file in close.call_args.args[0].files)

        assert service.post(True, body, "multipart/form-data; boundary=b").status == 201
    assert closed == [True]
