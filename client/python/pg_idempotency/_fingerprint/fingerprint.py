"""The fingerprint, which tells a retry from a new request. docs/formats.md defines it."""

import contextlib
import dataclasses
import hashlib
import operator
import re
from collections.abc import Iterable, Sequence
from typing import BinaryIO

from pg_idempotency._fingerprint import bodies, forms, long_numbers
from pg_idempotency._fingerprint.bodies import MULTIPART, URLENCODED, Body, boundary_of
from pg_idempotency._fingerprint.bodies import media_type_of
from pg_idempotency._fingerprint.canonical_json import canonical, canonical_rows
from pg_idempotency._fingerprint.form_parts import Field, File, Form, read_form, without_boundary
from pg_idempotency._fingerprint.json_outline import may_be_json
from pg_idempotency._fingerprint.limits import BeyondLimit, Limits

IGNORED_IN_FORMS = (
    "/idempotency_key",
    "/_csrf",
    "/authenticity_token",
    "/csrf_token",
    "/csrfmiddlewaretoken",
)
ESCAPES_OF_BROWSERS = {b"%22": b'"', b"%0D": b"\r", b"%0A": b"\n"}
MAY_BEGIN_JSON = re.compile(rb'[ \t\n\r]*([\[{"tfn0-9]|-[0-9]|-?\Z)')
SHORTEST_PART_HEADER = len("\r\nContent-Disposition:;name=")
ENDS_WITH_INDEX = re.compile(rb"\[[0-9]+\]\Z")


@dataclasses.dataclass
class ParsedForm:
    """A form as a framework has read it. A file has a field, a name, a type and a content."""

    texts: Sequence[tuple[str, str]]
    files: Sequence[tuple[str, str | None, str | None, BinaryIO]]
    is_copy: bool = False  # we have parsed it for ourselves, so the handler does not get its files

    def close(self) -> None:
        if self.is_copy:
            for *_, content in self.files:
                content.close()

    def check(self, content_type: str, limits: Limits) -> None:
        """Raises TooLarge if even the shortest body with these parts is beyond a limit."""
        names = [name for name, _ in self.texts] + [name for name, *_ in self.files]
        if media_type_of(content_type) == URLENCODED:
            limits.check_urlencoded(len(names), escapes=sum(name.count("[") for name in names))
        else:
            limits.check_headers(sum(SHORTEST_PART_HEADER + len(name or "") for name in names))
        limits.check_text(sum(len(str(value)) for _, value in self.texts))

    def parts(self) -> Form:
        fields = [Field(_bytes_of(name), _bytes_of(value)) for name, value in self.texts]
        files = [
            File(_bytes_of(name), _bytes_of(file_name), forms.hash_of(content))
            for name, file_name, _, content in self.files
            if file_name
        ]
        for name, file_name, _, content in self.files:
            if not file_name and (value := content.read()):
                fields.append(Field(_bytes_of(name), value))
                content.seek(0)
        return Form(fields, files)


@dataclasses.dataclass(frozen=True)
class Request:
    method: str
    path: str  # as the client sent it
    query: bytes = b""
    content_type: str = ""
    body: Body | None = Body(b"")  # None if only the parsed form is left
    form: ParsedForm | None = None  # for each upload, and in place of a body
    older_path: str | None = None  # for the stored formats 1 and 2, if those cover another path
    content_encoding: str = ""
    limits: Limits = Limits()


@dataclasses.dataclass
class CoveredJson:
    """The covered body of JSON."""

    rounded: bytes
    exact: bytes  # with all digits of its long numbers


class Fingerprints:
    """Those that a stored key of a request can have. Call close() before its handler runs."""

    def __init__(self, request: Request, ignored_fields: Sequence[str]) -> None:
        """A body beyond the limits counts as its bytes. Raises TooLarge if those are of no use.

        The boundary of an upload changes in a retry, and an ignored field must not reach the hash.
        """
        self._request: Request | None = request
        self._ignored_fields = ignored_fields
        try:
            # The first is today's. The others are for keys from before the rule ignored_fields,
            # and for those of a library that does not decompress.
            self.current = _current_fingerprints(request, ignored_fields)
        except BaseException:
            self.close()
            raise

    def older(self) -> list[str]:
        """Computes those of older stored formats, which only a row that is not sealed can have.

        Such a row is older than its retry, so the list can be empty after close().
        """
        request = self._request
        if request is None:
            return []
        with contextlib.suppress(BeyondLimit):  # such a body has always counted as its bytes
            return _fingerprints_of_formats_1_and_2(request)
        return []

    def close(self) -> None:
        """Frees our copy of an upload. From here on, the body belongs to the handler."""
        request, self._request = self._request, None
        if request is not None and request.form is not None:
            request.form.close()


def _current_fingerprints(request: Request, ignored_fields: Sequence[str]) -> list[str]:
    is_upload = media_type_of(request.content_type) == MULTIPART
    needs_parser = is_upload or bool(ignored_fields)
    if request.form and needs_parser:
        request.form.check(request.content_type, request.limits)
    decoded = request.body and bodies.decoded(request.body, request.content_encoding)
    as_sent = request
    if decoded is not None:
        request = dataclasses.replace(request, body=decoded)
    try:
        found = _with_and_without(request, ignored_fields)
        # A library that does not decode has stored the hash of the body as it was sent.
        return found if decoded is None else [*found, fingerprint(as_sent)]
    except BeyondLimit:
        if needs_parser or request.body is None:
            raise
        return [_digest(request, request.path, request.body.pieces())]
    finally:
        if decoded is not None:
            decoded.close()


def _with_and_without(request: Request, ignored_fields: Sequence[str]) -> list[str]:
    first = fingerprint(request, ignored_fields)
    return [first, fingerprint(request)] if ignored_fields else [first]


def fingerprint(request: Request, ignored_fields: Sequence[str] = ()) -> str:
    """Returns 64 hexadecimal digits for the body as it is, whatever its Content-Encoding.

    Raises ValueError if an ignored field is no JSON Pointer, and TooLarge for such a body.
    """
    return _digest(request, request.path, covered_body(request, ignored_fields))


def covered_body(
    request: Request, ignored_fields: Sequence[str] = ()
) -> CoveredJson | Iterable[bytes]:
    """Returns any other body than JSON in pieces."""
    ignored = [steps_of(pointer) for pointer in ignored_fields]
    if request.body is None:
        return [_lines_of(request.form.parts(), ignored)] if request.form else []
    document = _canonical(request.body, request.limits, ignored)
    if document is not None:
        return document
    form = read_form(request.content_type, request.body, request.limits)
    if form is not None:
        return [_lines_of(form, ignored)]
    boundary = boundary_of(request.content_type)
    return without_boundary(request.body, boundary) if boundary else request.body.pieces()


def _canonical(
    body: Body, limits: Limits, ignored: Sequence[Sequence[str]] = ()
) -> CoveredJson | None:
    """Reads a body into memory only if it can be JSON, and is not too long."""
    if body.size > bodies.PARSED_MAX or not MAY_BEGIN_JSON.match(body.read_at(0, bodies.PIECE)):
        return None
    if not may_be_json(body, limits):
        return None
    document = bytes(body)
    rounded = canonical(document, ignored)
    if rounded is None:
        return None
    quoted = long_numbers.quote(document)
    return CoveredJson(rounded, (quoted and canonical(quoted, ignored)) or rounded)


def _fingerprints_of_formats_1_and_2(request: Request) -> list[str]:
    """The list is empty if they cannot differ from today's.

    Both cover the bytes of a form. Format 2 covers a JSON array of the parts for an upload.
    """
    path = request.older_path or request.path
    has_parts = "form" in request.content_type.lower() or boundary_of(request.content_type)
    if not has_parts and path == request.path:
        return []
    covered: list[CoveredJson | Iterable[bytes]] = []
    if request.form:
        parts = forms.parts_of(request.form.texts, request.form.files)
        covered.append([canonical_rows(parts) or parts] if parts else [])
    if request.body is not None:
        document = _canonical(request.body, request.limits)
        covered.append(document or request.body.pieces())
    return [_digest(request, path, pieces) for pieces in covered]


def _digest(request: Request, path: str, covered: CoveredJson | Iterable[bytes]) -> str:
    if not isinstance(covered, CoveredJson):
        return _hash(request, path, covered)
    rounded = _hash(request, path, [covered.rounded])
    if covered.exact == covered.rounded:
        return rounded
    return long_numbers.join(rounded, _hash(request, path, [covered.exact]))


def _hash(request: Request, path: str, covered: Iterable[bytes]) -> str:
    digest = hashlib.sha256(_bytes_of(f"{request.method.upper()}\n{path}\n"))
    for piece in covered:
        digest.update(piece)
    if request.query:
        digest = hashlib.sha256(digest.digest() + request.query)
    return digest.hexdigest()


def _bytes_of(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def steps_of(pointer: str) -> list[str]:
    if not pointer.startswith("/") or pointer.endswith("/*") or re.search("~(?![01])", pointer):
        raise ValueError(f"{pointer!r} is not a JSON Pointer to a member, such as /card/cipher")
    return [step.replace("~1", "/").replace("~0", "~") for step in pointer[1:].split("/")]


def _lines_of(form: Form, ignored: list[list[str]]) -> bytes:
    ignored = ignored + [steps_of(pointer) for pointer in IGNORED_IN_FORMS]
    first_steps = {_bytes_of(steps[0]) for steps in ignored}  # they rule out most names quickly
    fields = [(name, b"%d:%b" % (len(value), value)) for name, value in form.fields]
    files = [(file.name, _items_of(file)) for file in form.files]
    lines = []
    for kind, parts in (b"field", fields), (b"file", files):
        names = _numbered([_unescaped(name) for name, _ in parts])
        for name, (_, items) in sorted(zip(names, parts), key=operator.itemgetter(0)):
            first_step = name.partition(b"[")[0].replace(b"]", b"")
            may_be_ignored = first_step in first_steps or b"*" in first_steps
            if not (may_be_ignored and _is_ignored(name, ignored)):
                lines.append(b"%b %d:%b %b\n" % (kind, len(name), name, items))
    return b"".join(lines)


def _items_of(file: File) -> bytes:
    items = _base_name(file.file_name), file.sha256.encode()
    return b" ".join(b"%d:%b" % (len(item), item) for item in items)


def _unescaped(name: bytes) -> bytes:
    if b"%" in name:
        for escape, character in ESCAPES_OF_BROWSERS.items():
            name = name.replace(escape, character)
    return name


def _base_name(file_name: bytes) -> bytes:
    return _unescaped(file_name).replace(b"\\", b"/").rpartition(b"/")[2]


def _numbered(names: list[bytes]) -> list[bytes]:
    """Makes tags, tags[] and tags[0] the same name."""
    earlier: dict[bytes, int] = {}
    numbered = []
    for name in names:
        stem, brackets, rest = name.partition(b"[]")
        if brackets or not ENDS_WITH_INDEX.search(name):
            index = earlier.get(stem, 0)
            name, earlier[stem] = b"%b[%d]%b" % (stem, index, rest), index + 1
        numbered.append(name)
    return numbered


def _is_ignored(name: bytes, ignored: list[list[str]]) -> bool:
    path = name.replace(b"]", b"").decode(errors="surrogateescape").split("[")
    return any(
        len(steps) <= len(path) and all(step in ("*", part) for step, part in zip(steps, path))
        for steps in ignored
    )
