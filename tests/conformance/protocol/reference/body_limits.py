"""The counts that max_body_values limits. This code is plain rather than thrifty."""
import gzip
import re
from collections.abc import Iterator

import covered_body
from messages import Request

DEFAULT = 3_000_000
MIB = 2**20
SPACE = b" \t\r\n"
TOKEN = re.compile(rb'"(?:\\.|[^"\\])*("?)|\\.|[][{},:]', re.DOTALL)

Count = tuple[int, int, str]  # with its default limit, and what was counted


def counts_of_json(body: bytes) -> Iterator[Count]:
    if not body.lstrip(SPACE).startswith((b"[", b"{", b'"')):
        return
    pieces = depth = 0
    is_one_value = False
    for token in TOKEN.finditer(body):
        pieces += token[0] in (b"[", b"{", b",", b":")
        depth += (token[0] in (b"[", b"{")) - (token[0] in (b"]", b"}"))
        if depth == 0:
            is_one_value = token[1] != b"" and not body[token.end() :].strip(SPACE)
            break
    yield pieces, DEFAULT, "names and values of JSON"
    if is_one_value:
        yield len(body), 64 * MIB, "bytes of JSON"


def counts_of_form(body: bytes, content_type: str) -> Iterator[Count]:
    if content_type.startswith("application/x-www-form-urlencoded"):
        yield body.count(b"&") + 1, 300_000, "form fields"
        yield sum(map(body.count, b"%+[")), DEFAULT, "escapes in a form"
        yield len(body), 64 * MIB, "bytes of text in a form"
    elif content_type.startswith("multipart/form-data"):
        boundary = covered_body.parameters_of(content_type.encode()).get(b"boundary", b"")
        pieces = (b"\r\n" + body).split(b"\r\n--" + boundary)[1:-1]
        headers = sum(len(piece.partition(b"\r\n\r\n")[0]) for piece in pieces)
        parts = covered_body.multipart_parts(body, boundary) or []
        fields = sum(len(part.content) for part in parts if not part.file_name)
        yield headers, 4 * MIB, "bytes of part headers"
        yield headers + fields, 64 * MIB, "bytes of text in a form"


def exceeded_limit(request: Request, max_body_values: int) -> str | None:
    is_compressed = request.headers.get("content-encoding") == "gzip"
    body = gzip.decompress(request.body) if is_compressed else request.body
    for count, default, what in *counts_of_json(body), *counts_of_form(body, request.content_type):
        limit = default * max_body_values // DEFAULT
        if count > limit:
            return f"{limit} {what}"
    return None
