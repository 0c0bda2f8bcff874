"""Reads the fields and files of a form from its bytes, as docs/formats.md says."""

import codecs
import contextlib
import hashlib
import itertools
import re
import sys
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pg_idempotency._fingerprint import bodies
from pg_idempotency._fingerprint.bodies import BLANKS, MULTIPART, URLENCODED, Body, boundary_of
from pg_idempotency._fingerprint.bodies import media_type_of, parameters_of
from pg_idempotency._fingerprint.limits import Limits

ALL_BUT_FORM_MARKS = bytes(byte for byte in range(256) if byte not in b"&%+[")
LONE_PERCENT = re.compile(rb"%(?![0-9A-Fa-f]{2})")
DISPOSITION = re.compile(rb"\r\n[ \t]*content-disposition[ \t]*(?::|(?=\r\n)|\Z)", re.IGNORECASE)

_read_escapes = codecs.getdecoder("unicode_escape")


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


def check_fields(content_type: str, body: Body, limits: Limits = Limits()) -> None:
    """Raises TooLarge before a parser reads such a form into memory."""
    if media_type_of(content_type) == URLENCODED:
        marks = separators = 0
        for piece in body.pieces():
            found = piece.translate(None, ALL_BUT_FORM_MARKS)
            marks += len(found)
            separators += found.count(b"&")
        limits.check_urlencoded(fields=separators + 1, escapes=marks - separators)
        limits.check_text(body.size)
    elif body.size > min(limits.header_bytes, limits.text_bytes):
        with contextlib.suppress(BrokenUpload):
            for _ in Upload(limits, hashes_files=False).parts(content_type, body):
                pass


def read_form(content_type: str, body: Body, limits: Limits = Limits()) -> Form | None:
    """Returns None if the body is not a form, or is a broken upload. Raises TooLarge."""
    if media_type_of(content_type) == URLENCODED:
        check_fields(content_type, body, limits)
        return Form(_fields_of(bytes(body)), [])
    try:
        parts = list(Upload(limits).parts(content_type, body))
    except BrokenUpload:
        return None
    fields = [part for part in parts if isinstance(part, Field)]
    return Form(fields, [part for part in parts if isinstance(part, File)])


def find_values(name: bytes, content_type: str, body: Body) -> Iterator[bytes]:
    """Yields the values of one field. Raises BrokenUpload, and TooLarge above PARSED_MAX of text.

    It keeps no other field, so it needs none of the limits of max_body_values.
    """
    widest = Limits(sys.maxsize)
    if media_type_of(content_type) == URLENCODED:
        widest.check_text(body.size)
        spellings = b"".join(rb"(?:\x%02x|%%(?i:%02x))" % (byte, byte) for byte in name)
        for pair in re.finditer(b"&(%b(?:=[^&]*)?)(?![^&])" % spellings, b"&" + bytes(body)):
            yield _fields_of(pair[1])[0].value
        return
    for part in Upload(widest, hashes_files=False).parts(content_type, body):
        if isinstance(part, Field) and part.name == name:
            yield part.value


def contains(body: Body, text: bytes) -> bool:
    splitter = Splitter(body.pieces(), text)
    for _ in splitter.section():
        pass
    return splitter.has_more


def without_boundary(body: Body, boundary: bytes) -> Iterator[bytes]:
    """Yields the body with -- in place of each --BOUNDARY."""
    delimiter, kept = b"--" + boundary, b""
    for piece in body.pieces():
        *sections, last = (kept + piece).split(delimiter)
        yield b"--".join([*sections, last[: -len(delimiter)]])
        kept = last[-len(delimiter) :]  # a delimiter may begin there
    yield kept


def _fields_of(form: bytes) -> list[Field]:
    escaped = _for_codec(form.replace(b"+", b" "))
    pairs = (pair.partition(b"=") for pair in escaped.split(b"&") if pair)
    return [Field(_decoded(name), _decoded(value)) for name, _, value in pairs]


def _for_codec(text: bytes) -> bytes:
    """Turns each escape of a URL into one for _decoded(), which is faster than unquote_to_bytes().

    It works in pieces, because the replacement of each lone percent sign takes memory.
    """
    pieces, start = [], 0
    while (end := text.find(b"%", start + bodies.PIECE)) >= 0:
        pieces.append(LONE_PERCENT.sub(b"%25", text[start:end]))
        start = end
    pieces.append(LONE_PERCENT.sub(b"%25", text[start:]))
    return b"".join(pieces).replace(b"\\", b"\\\\").replace(b"%", b"\\x")


def _decoded(text: bytes) -> bytes:
    return _read_escapes(text)[0].encode("latin-1")


class Upload:
    """Reads multipart/form-data. It yields the text fields, and at most the hash of each file."""

    def __init__(self, limits: Limits, hashes_files: bool = True) -> None:
        self._limits = limits
        self._hashes_files = hashes_files
        self._held = 0  # bytes of text fields and of the headers of parts
        self._header_bytes = 0

    def parts(self, content_type: str, body: Body) -> Iterator[Field | File]:
        boundary = boundary_of(content_type)
        if media_type_of(content_type) != MULTIPART or not boundary:
            raise BrokenUpload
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
            if part is not None:
                yield part
        raise BrokenUpload

    def _read_part(self, pieces: Iterator[bytes]) -> Field | File | None:
        """Returns None for a file input that was left empty."""
        splitter = Splitter(pieces, b"\r\n\r\n")
        head = self._hold(splitter.section())
        if not splitter.has_more:
            raise BrokenUpload
        self._header_bytes += len(head)
        self._limits.check_headers(self._header_bytes)
        disposition = _disposition_in(head)
        if b"name" not in disposition:
            raise BrokenUpload
        name, file_name = disposition[b"name"], _file_name_in(disposition)
        if file_name:
            digest = hashlib.sha256()
            for piece in splitter.rest():
                if self._hashes_files:
                    digest.update(piece)
            return File(name, file_name, digest.hexdigest())
        content = self._hold(splitter.rest())
        return None if file_name == b"" and not content else Field(name, content)

    def _hold(self, pieces: Iterator[bytes]) -> bytes:
        held = []
        for piece in pieces:
            self._held += len(piece)
            self._limits.check_text(self._held)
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
    name = DISPOSITION.search(head)
    if name is None or not head.lstrip(BLANKS).startswith(b"\r\n"):
        return {}
    return parameters_of(head[name.end() :].partition(b"\r\n")[0])


def _file_name_in(disposition: dict[bytes, bytes]) -> bytes | None:
    extended = disposition.get(b"filename*")
    if extended is None:
        return disposition.get(b"filename")
    has_charset = extended.count(b"'") >= 2
    return _decoded(_for_codec(extended.split(b"'", 2)[2] if has_charset else extended))
