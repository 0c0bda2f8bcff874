"""Notices if earlier code has consumed a part of a body, so that the fingerprint lacks it."""

import io
from typing import BinaryIO

from pg_idempotency._fingerprint.bodies import MULTIPART, boundary_of, media_type_of
from pg_idempotency._fingerprint.fingerprint import ParsedForm, Request

# Generous sizes in bytes for what a parser drops of an upload.
HEADERS_OF_PART = 512
EMPTY_FILE_INPUTS = 4096
END_OF_FORM = 8  # the hyphens and line breaks around the last boundary


def is_partial(request: Request, content_length: str) -> bool:
    """Whether we have less of the body than the client has announced."""
    is_upload = media_type_of(request.content_type) == MULTIPART
    if not content_length.isdecimal():  # even an upload without parts has a boundary
        return is_upload and _is_empty(request)
    length = int(content_length)
    if _is_empty(request):
        empty_form = len(boundary_of(request.content_type) or "") + END_OF_FORM
        return length > (empty_form if request.body is None else 0)
    if request.content_encoding:  # a middleware may have decoded it
        return False
    if request.body is not None:
        return request.body.size < length
    return is_upload and request.form is not None and _largest_size_of(request.form) < length


def _is_empty(request: Request) -> bool:
    if request.body is not None:
        return request.body.size == 0
    return request.form is None or not (request.form.texts or request.form.files)


def _largest_size_of(form: ParsedForm) -> int:
    """The longest upload that this form can have come from."""
    sizes = [len(f"{name}{value}".encode(errors="replace")) for name, value in form.texts]
    sizes += [_size_of(content) for *_, content in form.files]
    return sum(sizes) + HEADERS_OF_PART * len(sizes) + EMPTY_FILE_INPUTS


def _size_of(content: BinaryIO) -> int:
    content.seek(0, io.SEEK_END)
    size = content.tell()
    content.seek(0)
    return size
