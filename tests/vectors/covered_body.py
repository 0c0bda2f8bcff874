"""The fingerprint of a whole request, written from docs/formats.md.

It shares nothing with client/core. The vectors and the differential test take their results here.

In fingerprint.json, canonical is null if a body has no canonical form, and reason says why. A body
with a wide number has a second fingerprint in in_plain_row, for a library that does not seal. In
requests.json, the vectors of one group share a fingerprint, all others differ, and needs_bytes
flags a request that a parser may alter or reject. Check a library for RFC 8785 against them,
because many accept bodies without a canonical form, or sort names by code points instead of UTF-16
code units.

Forms are sorted by name because Django, Flask and multer group values by name. A file's media type
and directory are left out because parsers disagree about them. The field idempotency_key is ignored
because a retry can send it as a header, and CSRF tokens because they change with each login. A
pointer of ignored fields begins with /, does not end with /*, and has ~ only in ~0 and ~1.

If you have only the parsed form, flatten nested values into bracketed names, so that {items: [{sku:
'A'}]} becomes items[0][sku]. Encode text as UTF-8, except for multer's names and file names, which
it reads as Latin-1. Prefer the raw request when you have it, because these parsers lose the
following:

- most: non-UTF-8 text, and JSON's byte order marks and duplicate members
- qs: sparse indexes, such as quantity[3] alone
- qs, multer, Fastify, Django, Flask: the order of rows such as items[][sku]
- Django: the difference between an empty file input and an empty field, and HTML entities in file
  names
- Rack: percent escapes in file names, and all but the last value of a repeated name (so record the
  pairs during parsing)
- web Request: the original form of URL characters that browsers escape, such as ' in a query

In these cases your library still recognizes its own retries, but a retry that reaches another
framework gets a 422. So does a retry with long numbers that moves between another library and Node
behind a JSON parser, which has only the doubles.
"""

from __future__ import annotations

import collections
import hashlib
import re
from typing import Any, NamedTuple
from urllib.parse import unquote_to_bytes

import strict_json

ALWAYS_IGNORED = [
    "/idempotency_key",
    "/_csrf",
    "/authenticity_token",
    "/csrf_token",
    "/csrfmiddlewaretoken",
]
PARAMETER = re.compile(
    rb';([^=;]*)=[ \t]*(?:"((?:\\["\\]|\\(?!["\\])|[^"\\])*)("?)[^;]*|([^;]*))', re.DOTALL
)


class Request(NamedTuple):
    body: bytes = b""
    content_type: str = "application/json"
    ignore: tuple[str, ...] = ()
    target: str = "/orders"
    method: str = "POST"


class Part(NamedTuple):
    name: bytes
    file_name: bytes | None
    content: bytes


def steps_of(pointer: str) -> list[str]:
    return [step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")[1:]]


def remove(value: Any, steps: list[str]) -> None:
    """Removes the members of one pointer from a value of strict_json.read."""
    if not isinstance(value, list):
        return
    is_object = isinstance(value, strict_json.Members)
    if len(steps) == 1:
        if is_object:
            value[:] = [(name, member) for name, member in value if name != steps[0]]
        return
    for name, child in value if is_object else enumerate(value):
        if steps[0] in ("*", str(name)):
            remove(child, steps[1:])


def parameters_of(header: bytes) -> dict[bytes, bytes]:
    found: dict[bytes, bytes] = {}
    for match in PARAMETER.finditer(header):
        name, quoted, closing_quote, plain = match.groups()
        if plain is None and not closing_quote:
            break
        value = re.sub(rb'\\(["\\])', rb"\1", quoted) if plain is None else plain.strip(b" \t")
        found.setdefault(name.strip(b" \t").lower(), value)
    return found


def urlencoded_parts(body: bytes) -> list[Part]:
    pairs = [piece.replace(b"+", b" ").partition(b"=") for piece in body.split(b"&") if piece]
    return [Part(unquote_to_bytes(name), None, unquote_to_bytes(text)) for name, _, text in pairs]


def part_of(piece: bytes) -> Part | None:
    head, empty_line, content = piece.partition(b"\r\n\r\n")
    padding, *lines = head.split(b"\r\n")
    headers = [line.partition(b":") for line in lines]
    values = [
        text for name, _, text in headers if name.strip(b" \t").lower() == b"content-disposition"
    ]
    found = parameters_of(values[0]) if values else {}
    if not empty_line or padding.strip(b" \t") or b"name" not in found:
        return None
    file_name = found.get(b"filename")
    if b"filename*" in found:
        pieces = found[b"filename*"].split(b"'", 2)
        file_name = unquote_to_bytes(pieces[2] if len(pieces) == 3 else found[b"filename*"])
    return Part(found[b"name"], file_name, content)


def multipart_parts(body: bytes, boundary: bytes) -> list[Part] | None:
    parts: list[Part] = []
    for piece in (b"\r\n" + body).split(b"\r\n--" + boundary)[1:]:
        if piece.startswith(b"--"):
            return parts
        part = part_of(piece)
        if part is None:
            break
        parts.append(part)
    return None


def cleaned(name: bytes) -> bytes:
    return re.sub(rb"%22|%0D|%0A", lambda match: unquote_to_bytes(match[0]), name)


def is_ignored(name: bytes, pointer: str) -> bool:
    names = name.replace(b"]", b"").split(b"[")
    steps = [step.encode() for step in steps_of(pointer)]
    return len(steps) <= len(names) and all(step in (b"*", n) for step, n in zip(steps, names))


def lines_of(kind: bytes, rows: list[list[bytes]], ignore: list[str]) -> bytes:
    """Each row has a name, and the other items of its line."""
    counts: collections.Counter[bytes] = collections.Counter()
    kept = []
    for name, *items in rows:
        name = cleaned(name)
        if b"[]" in name or not re.search(rb"\[[0-9]+\]\Z", name):
            before, _, after = name.partition(b"[]")
            name = b"%s[%d]%s" % (before, counts[before], after)
            counts[before] += 1
        if not any(is_ignored(name, pointer) for pointer in ignore):
            kept.append([name, *items])
    kept.sort(key=lambda row: row[0])
    return b"".join(kind + b"".join(b" %d:%s" % (len(i), i) for i in row) + b"\n" for row in kept)


def form_lines(parts: list[Part], ignore: tuple[str, ...]) -> bytes:
    fields, files = [], []
    for name, file_name, content in parts:
        if file_name:
            base_name = re.split(rb"[/\\]", cleaned(file_name))[-1]
            files.append([name, base_name, hashlib.sha256(content).hexdigest().encode()])
        elif file_name is None or content:
            fields.append([name, content])
    pointers = [*ALWAYS_IGNORED, *ignore]
    return lines_of(b"field", fields, pointers) + lines_of(b"file", files, pointers)


def covered_body(request: Request, is_exact: bool = False) -> bytes:
    body = request.body
    try:
        strict_json.canonical(body)
    except strict_json.Refused:
        pass
    else:
        value = strict_json.read(body)
        if is_exact:
            value = strict_json.with_long_numbers_quoted(value)
        for pointer in request.ignore:
            remove(value, steps_of(pointer))
        return str(strict_json.write(value)).encode()
    media_type = request.content_type.partition(";")[0].strip(" \t").lower()
    if media_type == "application/x-www-form-urlencoded":
        return form_lines(urlencoded_parts(body), request.ignore)
    boundary = parameters_of(request.content_type.encode()).get(b"boundary")
    if not media_type.startswith("multipart/") or not boundary:
        return body
    parts = multipart_parts(body, boundary) if media_type == "multipart/form-data" else None
    if parts is None:
        return body.replace(b"--" + boundary, b"--")
    return form_lines(parts, request.ignore)


def hash_of(request: Request, covered: bytes) -> str:
    path, _, query = request.target.partition("?")
    digest = hashlib.sha256(f"{request.method.upper()}\n{path}\n".encode() + covered)
    if query:
        digest = hashlib.sha256(digest.digest() + query.encode())
    return digest.hexdigest()


def vector_of(name: str, request: Request) -> dict[str, Any]:
    """The request with its covered body and its fingerprint, as requests.json has it."""
    covered, exact = covered_body(request), covered_body(request, is_exact=True)
    return {
        "name": name,
        "method": request.method,
        "target": request.target,
        "content_type": request.content_type,
        "ignore": request.ignore,
        "body": request.body.hex(),
        "covered": covered.hex(),
        "sha256": strict_json.joined(hash_of(request, covered), hash_of(request, exact)),
    }
