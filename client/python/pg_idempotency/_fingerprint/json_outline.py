"""Decides from a body's brackets and quotes whether to parse it as JSON.

It holds one piece at a time, and leaves the loops over bytes to functions that are written in C.
"""

import array
import codecs
import itertools
import re
from collections.abc import Iterator

from pg_idempotency._fingerprint.bodies import Body
from pg_idempotency._fingerprint.limits import BeyondLimit, Limits

SPACE = b" \t\n\r"
IN_NUMBERS_AND_LITERALS = SPACE + b"0123456789+-.eE" + b"true false null"
ESCAPED_MARK = re.compile(rb"\\[][{},:]")
ALL_BUT_MARKS = bytes(byte for byte in range(256) if byte not in b'[]{},:"')
CLOSER = b"\xff"  # -1 as a signed byte
CHANGES_OF_DEPTH = bytes.maketrans(b"[{,:]}", b"\1\1\0\0" + CLOSER * 2)


def may_be_json(body: Body, limits: Limits) -> bool:
    """Returns False for what a parser would reject, and for too long a number. Raises TooLarge."""
    if body.size <= limits.values:
        return True
    first = next(filter(None, (piece.lstrip(SPACE)[:1] for piece in body.pieces())), b"")
    if first == b'"':
        values, is_one_value = 0, _is_one_string(body)
    elif first in (b"[", b"{"):
        values, is_one_value = _count_container(body, limits.values)
    elif body.size > limits.text_bytes:
        return False  # at most a number, which has no field to ignore and so needs no refusal
    else:
        return not any(piece.translate(None, IN_NUMBERS_AND_LITERALS) for piece in body.pieces())
    try:
        limits.check_json(values, body.size if is_one_value else 0)
    except BeyondLimit:
        if _is_utf8(body):
            raise
        return False
    return is_one_value


def _is_one_string(body: Body) -> bool:
    quotes, last = 0, b""
    for piece in _without_escaped_marks(body):
        quotes += piece.count(b'"')
        last = piece.rstrip(SPACE)[-1:] or last
    return quotes == 2 and last == b'"'


def _count_container(body: Body, limit: int) -> tuple[int, bool]:
    """Returns the count of [ { , : in the first value, and whether that value is the whole body."""
    values = depth = 0
    is_in_string = False
    pieces = _without_escaped_marks(body)
    for piece in pieces:
        changes, is_in_string = _changes_of_depth(piece, is_in_string)
        closers = changes.count(CLOSER)
        end = _end_of_value(changes, depth) if closers >= depth else None
        if end is not None:
            is_last_mark = end == len(changes) and not is_in_string
            ends_piece = is_last_mark and piece.rstrip(SPACE).endswith((b"]", b"}"))
            ends_body = ends_piece and not any(later.strip(SPACE) for later in pieces)
            return values + end - changes.count(CLOSER, 0, end), ends_body
        values += len(changes) - closers
        depth += changes.count(1) - closers
        if values > limit:
            break
    return values, False


def _changes_of_depth(piece: bytes, is_in_string: bool) -> tuple[bytes, bool]:
    """Returns a signed byte for each mark outside of strings, and whether a string stays open."""
    marks = (b'"' if is_in_string else b"") + piece.translate(CHANGES_OF_DEPTH, ALL_BUT_MARKS)
    sections = marks.replace(b'""', b"").split(b'"')  # most strings are empty by now
    return b"".join(sections[::2]), len(sections) % 2 == 0


def _end_of_value(changes: bytes, depth: int) -> int | None:
    """The number of changes that lead from this depth to 0."""
    brackets = changes.translate(None, b"\0")  # a quicker look, since few pieces have the end
    if -depth not in itertools.accumulate(array.array("b", brackets)):
        return None
    return list(itertools.accumulate(array.array("b", changes))).index(-depth) + 1


def _without_escaped_marks(body: Body) -> Iterator[bytes]:
    open_escape = b""
    for piece in body.pieces():
        if open_escape or b"\\" in piece:
            piece = (open_escape + piece).replace(rb"\\", b"__").replace(rb"\"", b"__")
            piece = ESCAPED_MARK.sub(b"__", piece)  # slower, but valid JSON has none of these
            open_escape = b"\\" if piece.endswith(b"\\") else b""
        yield piece


def _is_utf8(body: Body) -> bool:
    try:
        for _ in codecs.iterdecode(body.pieces(), "utf-8"):
            pass
    except UnicodeDecodeError:
        return False
    return True
