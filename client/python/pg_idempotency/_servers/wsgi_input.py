"""Notices a request body that breaks off, which a WSGI server such as gunicorn does not report.

We count the bytes where they enter the framework, because a parser may not keep them, and a
middleware may replace them.
"""

from collections.abc import Iterator, Mapping, MutableMapping
from typing import Any

from pg_idempotency._fingerprint.bodies import media_type_of
from pg_idempotency._fingerprint.forms import TYPES

COUNTED = "pg_idempotency.input"  # in the environ
BROKEN_OFF = "The body is shorter than its Content-Length. Send the request again."


class CountedInput:
    """Has the methods that PEP 3333 asks of wsgi.input."""

    def __init__(self, stream: Any, length: int) -> None:
        self._stream = stream
        self.missing = length  # bytes

    def read(self, *size: int) -> bytes:
        return self._counted(self._stream.read(*size))

    def readline(self, *size: int) -> bytes:
        return self._counted(self._stream.readline(*size))

    def readlines(self, hint: int = -1) -> list[bytes]:
        return list(self)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.readline, b"")

    def _counted(self, piece: bytes) -> bytes:
        self.missing -= len(piece)
        return piece


def variable_of(header: str) -> str:
    """The name of a header in the environ."""
    return f"HTTP_{header.upper().replace('-', '_')}"


def count_body(environ: MutableMapping[str, Any], header: str) -> None:
    """Call this before the framework makes its request. It skips one that cannot have a key."""
    has_header = variable_of(header) in environ
    if not has_header and media_type_of(environ.get("CONTENT_TYPE", "")) not in TYPES:
        return
    length = str(environ.get("CONTENT_LENGTH", ""))
    if length.isdecimal() and COUNTED not in environ:
        environ["wsgi.input"] = environ[COUNTED] = CountedInput(environ["wsgi.input"], int(length))


def has_broken_off(environ: Mapping[str, Any]) -> bool:
    """Call this after reading the body. A parser that has stopped early leaves more to read."""
    counted: CountedInput | None = environ.get(COUNTED)
    return counted is not None and counted.missing > 0 and not counted.read(1)
