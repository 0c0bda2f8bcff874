"""Reads the fields and files of a form from its bytes, as docs/fingerprint.md says."""

from __future__ import annotations

import hashlib
import re
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

URLENCODED = "application/x-www-form-urlencoded"
MULTIPART = "multipart/form-data"
BLANKS = b" \t"
PARAMETER = re.compile(rb";([^;=]*)=[ \t]*([^;]*)")
QUOTED = re.compile(rb'"((?:[^"\\]|\\["\\]|\\(?!["\\]))*)"')


class Field(NamedTuple):
    name: bytes
    value: bytes


class File(NamedTuple):
    name: bytes
    file_name: bytes
    sha256: str


class Form(NamedTuple):
    fields: list[Field]
    files: list[File]

    def values_of(self, name: str) -> list[str]:
        return [value.decode("latin-1") for other, value in self.fields if other == name.encode()]


def media_type_of(content_type: str) -> str:
    return content_type.partition(";")[0].strip(" \t").lower()


def boundary_of(content_type: str) -> bytes:
    """Empty if the type is not multipart."""
    if not media_type_of(content_type).startswith("multipart/"):
        return b""
    return _parameters_of(content_type.encode("latin-1", "replace")).get(b"boundary", b"")


def read_form(content_type: str, body: bytes) -> Form | None:
    """Returns None if the body is not a form, or is a broken upload."""
    media_type = media_type_of(content_type)
    if media_type == URLENCODED:
        return Form([_field_of(pair) for pair in body.split(b"&") if pair], [])
    boundary = boundary_of(content_type)
    return _read_upload(body, boundary) if media_type == MULTIPART and boundary else None


def _field_of(pair: bytes) -> Field:
    name, _, value = pair.replace(b"+", b" ").partition(b"=")
    return Field(unquote_to_bytes(name), unquote_to_bytes(value))


def _read_upload(body: bytes, boundary: bytes) -> Form | None:
    form = Form([], [])
    _, *pieces = (b"\r\n" + body).split(b"\r\n--" + boundary)
    for piece in pieces:
        if piece.startswith(b"--"):
            return form
        head, empty_line, content = piece.partition(b"\r\n\r\n")
        disposition = _disposition_in(head)
        if not empty_line or b"name" not in disposition:
            return None
        name, file_name = disposition[b"name"], _file_name_in(disposition)
        is_empty_input = file_name == b"" and not content
        if file_name:
            form.files.append(File(name, file_name, hashlib.sha256(content).hexdigest()))
        elif not is_empty_input:
            form.fields.append(Field(name, content))
    return None


def _disposition_in(head: bytes) -> dict[bytes, bytes]:
    after_delimiter, *lines = head.split(b"\r\n")
    if after_delimiter.strip(BLANKS):
        return {}
    for line in lines:
        name, _, value = line.partition(b":")
        if name.strip(BLANKS).lower() == b"content-disposition":
            return _parameters_of(value)
    return {}


def _file_name_in(disposition: dict[bytes, bytes]) -> bytes | None:
    extended = disposition.get(b"filename*")
    if extended is None:
        return disposition.get(b"filename")
    has_charset = extended.count(b"'") >= 2
    return unquote_to_bytes(extended.split(b"'", 2)[2] if has_charset else extended)


def _parameters_of(header: bytes) -> dict[bytes, bytes]:
    """The first one of a name counts. A quote that does not end stops the search."""
    parameters: dict[bytes, bytes] = {}
    position = 0
    while start := PARAMETER.search(header, position):
        value, position = start[2].strip(BLANKS), start.end()
        if value.startswith(b'"'):
            quoted = QUOTED.match(header, start.start(2))
            if quoted is None:
                break
            value, position = re.sub(rb'\\(["\\])', rb"\1", quoted[1]), quoted.end()
        parameters.setdefault(start[1].strip(BLANKS).lower(), value)
    return parameters
