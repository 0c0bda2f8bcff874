"""The body of a keyed request, with its media type, its encoding and its limits.

A long body is kept in a temporary file, and read in pieces.
"""

import contextlib
import io
import re
import tempfile
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any, BinaryIO, Protocol

PIECE = 2**16
IN_MEMORY = 2**20  # bytes, after which a body moves to its file
PARSED_MAX = 64 * 2**20  # bytes of JSON, of the text fields of a form, and of a decoded body
BODY_MAX = 2 * 2**30
WINDOW_BITS = {
    "gzip": 16 + zlib.MAX_WBITS,
    "x-gzip": 16 + zlib.MAX_WBITS,
    "deflate": zlib.MAX_WBITS,
}
URLENCODED = "application/x-www-form-urlencoded"
MULTIPART = "multipart/form-data"
BLANKS = b" \t"
PARAMETER = re.compile(rb";([^;=]*)=[ \t]*([^;]*)")
USED_PARAMETERS = (b"boundary", b"name", b"filename", b"filename*")


class TooLarge(Exception):
    """The request gets a 413 with this text."""


class Closable(Protocol):
    def close(self) -> None:
        """Frees its resources."""


class Body:
    """Any number of readers can read it, each from its beginning. Close it at the end."""

    def __init__(self, content: bytes | None = None, limit: int | None = None) -> None:
        """Without a content, fill it with add(), which raises TooLarge after limit bytes."""
        self._file: IO[bytes] = io.BytesIO(content or b"")
        self._is_on_disk = False
        self._lock = threading.Lock()
        self._limit = BODY_MAX if limit is None else limit
        self.size = len(content or b"")

    def add(self, piece: bytes) -> None:
        check_size(self.size + len(piece), self._limit)
        if not self._is_on_disk and self.size + len(piece) > IN_MEMORY:
            start = bytes(self)
            self._file, self._is_on_disk = tempfile.TemporaryFile(), True
            self._file.write(start)
        self._file.write(piece)
        self.size += len(piece)

    def add_all(self, pieces: Iterable[bytes]) -> None:
        for piece in pieces:
            self.add(piece)

    def read_at(self, position: int, size: int) -> bytes:
        with self._lock:
            self._file.seek(position)
            return self._file.read(size)

    def pieces(self) -> Iterator[bytes]:
        return (self.read_at(position, PIECE) for position in range(0, self.size, PIECE))

    def open(self) -> BinaryIO:
        """Returns a new reader. Closing it leaves the body open."""
        return io.BufferedReader(_BodyReader(self))

    def close(self) -> None:
        """Removes the file. A short body stays, for work that outlives its request."""
        if self._is_on_disk:
            self._file.close()

    def close_with(self, request: Closable) -> None:
        """Django and Flask close their request at its end."""
        close_request = request.close

        def close() -> None:
            self.close()
            close_request()

        setattr(request, "close", close)

    def __bytes__(self) -> bytes:
        return self.read_at(0, self.size)


class _BodyReader(io.RawIOBase):
    """It can seek, because Django applies its size limit to a chunked body that way."""

    def __init__(self, body: Body) -> None:
        self._body = body
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        origins = {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self._body.size}
        self._position = origins[whence] + offset
        return self._position

    def readinto(self, buffer: Any) -> int:
        piece = self._body.read_at(self._position, len(buffer))
        buffer[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)


class Reader(io.RawIOBase):
    """A file whose content comes from an iterator."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._pieces, b""))
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        return size


def pieces_from(read: Callable[[int], bytes]) -> Iterator[bytes]:
    return iter(lambda: read(PIECE), b"")


def media_type_of(content_type: str) -> str:
    return content_type.partition(";")[0].strip(" \t").lower()


def boundary_of(content_type: str) -> bytes:
    """Empty if the type is not multipart."""
    if not media_type_of(content_type).startswith("multipart/"):
        return b""
    return parameters_of(content_type.encode("latin-1", "replace")).get(b"boundary", b"")


def parameters_of(header: bytes) -> dict[bytes, bytes]:
    """The first one of a name counts. A quote that does not end stops the search."""
    parameters: dict[bytes, bytes] = {}
    # A pattern for a quoted value would need over 100 bytes of memory for each byte that it reads.
    without_escapes = header.replace(rb"\\", b"__").replace(rb"\"", b"__")
    position = 0
    while start := PARAMETER.search(header, position):
        value, position = start[2].strip(BLANKS), start.end()
        if value.startswith(b'"'):
            end = without_escapes.find(b'"', start.start(2) + 1)
            if end < 0:
                break
            value = header[start.start(2) + 1 : end].replace(rb"\"", b'"').replace(rb"\\", b"\\")
            position = end + 1
        name = start[1].strip(BLANKS).lower()
        if name in USED_PARAMETERS:
            parameters.setdefault(name, value)
    return parameters


def limit_of(content_type: str) -> int:
    """The number of bytes that the body of a keyed request can have."""
    return PARSED_MAX if media_type_of(content_type) == URLENCODED else BODY_MAX


def check_length(content_type: str, content_length: str | None) -> None:
    """Raises TooLarge before anybody reads such a body."""
    with contextlib.suppress(ValueError):  # the body is counted as well
        check_size(int(content_length or 0), limit_of(content_type))


def check_size(size: int, limit: int) -> None:
    if size > limit:
        raise TooLarge(f"A request of this type with a key can have at most {limit} bytes.")


def decoded(body: Body, content_encoding: str) -> Body | None:
    """Returns None if the body counts as it was sent. Close the result."""
    window_bits = WINDOW_BITS.get(content_encoding.strip().lower())
    if window_bits is None:
        return None
    result = Body(limit=PARSED_MAX)
    try:
        result.add_all(_inflated(body.pieces(), window_bits))
    except zlib.error, TooLarge:
        result.close()
        return None
    return result


def _inflated(pieces: Iterator[bytes], window_bits: int) -> Iterator[bytes]:
    """A body in gzip can have several members, one after the other."""
    inflater = zlib.decompressobj(window_bits)
    for piece in pieces:
        while piece:
            if inflater.eof:
                inflater = zlib.decompressobj(window_bits)
            yield inflater.decompress(piece, PIECE)
            piece = inflater.unused_data if inflater.eof else inflater.unconsumed_tail
    yield inflater.flush()
    if not inflater.eof:
        raise zlib.error("the body ends too early")
