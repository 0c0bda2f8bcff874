"""Reads the fields and files of a form from its bytes, as docs/fingerprint.md says."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
from typing import Iterable, Iterator, NamedTuple
from urllib.parse import unquote_to_bytes

from pg_idempotency._fingerprint import bodies
from pg_idempotency._fingerprint.bodies import BLANKS, MULTIPART, URLENCODED, Body, TooLarge
from pg_idempotency._fingerprint.bodies import boundary_of, media_type_of, parameters_of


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


class BrokenUpload(Exception):
    """It is not well-formed, or ends too early."""


class Splitter:
    """Splits a stream at a delimiter, without holding the text between two of them."""

    def __init__(self, pieces: Iterable[bytes], delimiter: bytes) -> None:
        self.has_more = True  # whether the latest section has ended at a delimiter
        self._pieces = iter(pieces)
        self._delimiter = delimiter
        self._buffer = b""

    def section(self) -> Iterator[bytes]:
        """Yields the text up to the next delimiter, or else up to the end."""
        while (position := self._buffer.find(self._delimiter)) < 0:
            piece = next(self._pieces, None)
            if piece is None:
                self.has_more = False
                position = len(self._buffer)
                break
            kept = self._buffer[-len(self._delimiter) :]  # a delimiter may begin there
            yield self._buffer[: -len(self._delimiter)]
            self._buffer = kept + piece
        yield self._buffer[:position]
        self._buffer = self._buffer[position + len(self._delimiter) :]

    def rest(self) -> Iterator[bytes]:
        """Yields all text after the latest section, with its delimiters."""
        yield self._buffer
        yield from self._pieces


def check_fields(content_type: str, body: Body) -> None:
    """Raises TooLarge before a framework reads such fields into memory."""
    if body.size > bodies.PARSED_MAX:
        read_form(content_type, body)


def check_size_of_fields(size: int) -> None:
    if size > bodies.PARSED_MAX:
        raise TooLarge(
            f"The text fields of a form with a key can have at most {bodies.PARSED_MAX} bytes. "
            "Send long content as a file."
        )


def read_form(content_type: str, body: Body) -> Form | None:
    """Returns None if the body is not a form, or is a broken upload. Raises TooLarge."""
    media_type = media_type_of(content_type)
    if media_type == URLENCODED:
        check_size_of_fields(body.size)
        return Form([_field_of(pair) for pair in bytes(body).split(b"&") if pair], [])
    boundary = boundary_of(content_type)
    if media_type != MULTIPART or not boundary:
        return None
    upload = Upload()
    try:
        upload.read(body, boundary)
    except BrokenUpload:
        return None
    return upload.form


def read_start_of_form(content_type: str, start: bytes) -> Form:
    """Returns the parts that are complete in the first bytes of a form."""
    if media_type_of(content_type) == URLENCODED:
        return read_form(content_type, Body(start.rpartition(b"&")[0])) or Form([], [])
    upload = Upload()
    with contextlib.suppress(BrokenUpload):
        upload.read(Body(start), boundary_of(content_type))
    return upload.form


def contains(body: Body, text: bytes) -> bool:
    splitter = Splitter(body.pieces(), text)
    for _ in splitter.section():
        pass
    return splitter.has_more


def without_boundary(body: Body, boundary: bytes) -> Iterator[bytes]:
    """Yields the body with -- in place of each --BOUNDARY."""
    splitter = Splitter(body.pieces(), b"--" + boundary)
    yield from splitter.section()
    while splitter.has_more:
        yield b"--"
        yield from splitter.section()


def _field_of(pair: bytes) -> Field:
    name, _, value = pair.replace(b"+", b" ").partition(b"=")
    return Field(unquote_to_bytes(name), unquote_to_bytes(value))


class Upload:
    """Reads multipart/form-data. It keeps the text fields, and only the hash of each file."""

    def __init__(self) -> None:
        self.form = Form([], [])
        self._held = 0  # bytes of text fields and of the headers of parts

    def read(self, body: Body, boundary: bytes) -> None:
        parts = Splitter(itertools.chain([b"\r\n"], body.pieces()), b"\r\n--" + boundary)
        for _ in parts.section():
            pass  # the preamble
        while parts.has_more:
            section = parts.section()
            start = _at_least(2, section)
            if start.startswith(b"--"):
                return
            part = self._read_part(itertools.chain([start], section))
            if not parts.has_more:
                break
            if isinstance(part, File):
                self.form.files.append(part)
            elif part is not None:
                self.form.fields.append(part)
        raise BrokenUpload

    def _read_part(self, pieces: Iterator[bytes]) -> Field | File | None:
        """Returns None for a file input that was left empty."""
        splitter = Splitter(pieces, b"\r\n\r\n")
        disposition = _disposition_in(self._hold(splitter.section()))
        if not splitter.has_more or b"name" not in disposition:
            raise BrokenUpload
        name, file_name = disposition[b"name"], _file_name_in(disposition)
        if file_name:
            digest = hashlib.sha256()
            for piece in splitter.rest():
                digest.update(piece)
            return File(name, file_name, digest.hexdigest())
        content = self._hold(splitter.rest())
        return None if file_name == b"" and not content else Field(name, content)

    def _hold(self, pieces: Iterator[bytes]) -> bytes:
        held = []
        for piece in pieces:
            self._held += len(piece)
            check_size_of_fields(self._held)
            held.append(piece)
        return b"".join(held)


def _at_least(size: int, pieces: Iterator[bytes]) -> bytes:
    """Joins the first pieces. The result is shorter only if they end."""
    start = b""
    for piece in pieces:
        start += piece
        if len(start) >= size:
            break
    return start


def _disposition_in(head: bytes) -> dict[bytes, bytes]:
    after_delimiter, *lines = head.split(b"\r\n")
    if after_delimiter.strip(BLANKS):
        return {}
    for line in lines:
        name, _, value = line.partition(b":")
        if name.strip(BLANKS).lower() == b"content-disposition":
            return parameters_of(value)
    return {}


def _file_name_in(disposition: dict[bytes, bytes]) -> bytes | None:
    extended = disposition.get(b"filename*")
    if extended is None:
        return disposition.get(b"filename")
    has_charset = extended.count(b"'") >= 2
    return unquote_to_bytes(extended.split(b"'", 2)[2] if has_charset else extended)
