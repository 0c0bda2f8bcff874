"""A view of Django finds its upload unparsed, although the fingerprint covers the parts."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Callable
from typing import Any

import pytest
from database import keyed_fingerprint, new_key, stored_fingerprints
from django.core.files.uploadhandler import FileUploadHandler
from django.http import HttpRequest
from django.views.decorators.csrf import csrf_exempt
from services import Response

from pg_idempotency._fingerprint.fingerprint import ParsedForm, Request, fingerprint

Start = Callable[..., Any]
MULTIPART = "multipart/form-data; boundary=b"
LONG = 3_000_000  # bytes, more than Django reads into memory
sizes = pytest.mark.parametrize("size", [10, LONG], ids=["short", "long"])


class Checksum(FileUploadHandler):
    def __init__(self) -> None:
        super().__init__()
        self.digest = hashlib.sha256()

    def receive_data_chunk(self, data: bytes, start: int) -> bytes:
        self.digest.update(data)
        return data

    def file_complete(self, size: int) -> None:
        """The next handler keeps the file."""


def part(parameters: str, content: bytes) -> bytes:
    return (
        f"--b\r\nContent-Disposition: form-data; {parameters}\r\n\r\n".encode() + content + b"\r\n"
    )


def upload(content: bytes, name: str = "scan.pdf", key: str | None = None) -> bytes:
    field = part('name="idempotency_key"', key.encode()) if key else b""
    return field + part(f'name="file"; filename="{name}"', content) + b"--b--\r\n"


def checksum_of(request: HttpRequest) -> Response:
    checksum = Checksum()
    request.upload_handlers.insert(0, checksum)
    assert hashlib.sha256(request.FILES["file"].read()).digest() == checksum.digest.digest()
    return Response(201, text=f'"{checksum.digest.hexdigest()}"')


def expected_for(content: bytes) -> tuple[int, str]:
    return 201, f'"{hashlib.sha256(content).hexdigest()}"'


@sizes
@pytest.mark.parametrize("atomic", [True, False])
def test_view_adds_an_upload_handler(start: Start, atomic: bool, size: int) -> None:
    service, key, content = start("django", atomic=atomic), new_key(), b"x" * size
    service.add_route(lambda context: checksum_of(context.request), csrf_exempt)
    first, retry = (service.post(key, upload(content), MULTIPART) for _ in range(2))
    assert (first.status, first.text) == (retry.status, retry.text) == expected_for(content)
    assert retry.is_replay
    assert service.post(key, upload(b"y" * size), MULTIPART).status == 422


def test_view_adds_an_upload_handler_to_a_form_with_the_hidden_field(start: Start) -> None:
    service, body = start("django"), upload(b"scan", key=new_key())
    service.add_route(lambda context: checksum_of(context.request), csrf_exempt)
    first, retry = (service.post(False, body, MULTIPART) for _ in range(2))
    assert (first.status, first.text) == expected_for(b"scan")
    assert retry.is_replay


@sizes
@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_view_reads_the_bytes_of_an_upload(start: Start, method: str, size: int) -> None:
    service, body = start("django", atomic=False), upload(b"x" * size)
    service.add_route(
        lambda context: Response(201, text=str(len(context.request.read()))), csrf_exempt
    )
    assert service.post(True, body, MULTIPART, method=method).text == str(len(body))


def test_upload_of_a_put_is_not_in_the_form_of_the_request(start: Start) -> None:
    service = start("django", atomic=False)
    service.handle(lambda context: Response(201, text=str(len(context.request.FILES))))
    responses = [service.post(key, upload(b"x"), MULTIPART, method="PUT") for key in (False, True)]
    assert [response.text for response in responses] == ["0", "0"]


@sizes
def test_upload_that_django_cannot_parse_is_left_to_the_view(start: Start, size: int) -> None:
    service, key, no_boundary = start("django", atomic=False), new_key(), "multipart/form-data"
    service.add_route(lambda context: None, csrf_exempt)
    statuses = [service.post(key, one * size, no_boundary).status for one in (b"x", b"x", b"y")]
    assert (statuses, service.runs) == ([201, 201, 422], 1)


def test_long_upload_counts_as_django_has_parsed_it(start: Start) -> None:
    """Stored keys have that fingerprint."""
    service, content = start("django"), b"x" * LONG
    service.add_route(lambda context: None, csrf_exempt)
    service.post(True, upload(content, name="a&amp;b.pdf"), MULTIPART)
    form = ParsedForm([], [("file", "a&b.pdf", None, io.BytesIO(content))])
    expected = fingerprint(Request("POST", f"{service.path}/a", body=None, form=form))
    assert stored_fingerprints() == [keyed_fingerprint(expected)]
