"""Writes and finds the hidden field of a form, and has the pages for a refused form."""

import hashlib
import json
import re
import time
import uuid
from collections.abc import Iterable, Mapping, Sequence
from typing import BinaryIO

from pg_idempotency._fingerprint.bodies import MULTIPART, PARSED_MAX, URLENCODED, Body, TooLarge
from pg_idempotency._fingerprint.bodies import media_type_of
from pg_idempotency._fingerprint.form_parts import BrokenUpload, check_fields, find_values
from pg_idempotency._fingerprint.limits import Limits

FIELD = "idempotency_key"
TYPES = (URLENCODED, MULTIPART)
START = 2**20  # we look for the field in this many bytes at the start of a form
LATE_FIELD = (
    f"got a large form whose {FIELD} has no effect, because it comes after a file. "
    "Write the hidden field before the files."
)
OWN_FIELD = (
    f"got a form whose {FIELD} is not a valid key, so the field has no effect. If it should "
    "protect the form, write it with idempotency_field()."
)
UUID_7 = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}", re.IGNORECASE)
CONTROL_CHARACTER = re.compile(r"[\x00-\x1f]")
PAGE = """<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">\
<title>{0}</title>
<h1>{0}</h1>
<p>{1}</p>
</html>"""
# The HTML page that a browser gets, by the code of the refusal. An application can put its own
# pages here, as strings or as objects that str() converts, such as lazy translations.
pages: dict[str, object] = {
    "request_in_progress": PAGE.format(
        "Your request is still running", "Reload this page in a moment to see its result."
    ),
    "idempotency_key_reuse": PAGE.format(
        "You have already sent this form",
        "What you sent first is saved. What you changed afterwards is not. "
        "Open the form again to send something else.",
    ),
}


class OwnField(Exception):
    """The form's idempotency_key is not a key, but a field that the application uses itself.

    Is raised before any handler has run, if the request has no other key. The adapter then handles
    the request as a request without a key.
    """


class Markup(str):
    """A string of HTML, which the templates of Django and Jinja insert without escaping it."""

    def __html__(self) -> str:
        return self


def idempotency_field() -> Markup:
    """Returns the HTML of the hidden field. Each call puts a new key, a UUIDv7, into it."""
    key = uuid.UUID(bytes=(time.time_ns() // 10**6).to_bytes(6, "big") + uuid.uuid4().bytes[6:])
    value = f"{str(key)[:14]}7{str(key)[15:]}"
    return Markup(f'<input type="hidden" name="{FIELD}" value="{value}">')


def is_by_script(headers: Mapping[str, str]) -> bool:
    """Whether JavaScript has sent the form. headers has to ignore the case of names."""
    if "Sec-Fetch-Mode" in headers:  # browsers send it only to secure origins
        return headers["Sec-Fetch-Mode"] != "navigate"
    if "HX-Request" in headers or "X-Turbo-Request-Id" in headers:
        return True
    if headers.get("X-Requested-With") == "XMLHttpRequest":
        return True
    return "Origin" in headers and "Accept" in headers and "text/html" not in headers["Accept"]


def may_be_own_field(values: Sequence[str]) -> bool:
    """Whether a form's idempotency_key may be a field that the application uses itself.

    The answer is no if the field is empty. It is also no if any value looks like a key: a UUIDv7,
    which idempotency_field() writes, or text with a control character, which suggests damage.
    """
    is_key = (UUID_7.fullmatch(value) or CONTROL_CHARACTER.search(value) for value in values)
    return any(values) and not any(is_key)


def keys_in(
    content_type: str, start: bytes, is_whole: bool, limits: Limits = Limits()
) -> list[str]:
    """Returns the values of the hidden field in the first bytes of a form."""
    if FIELD.encode() not in start:
        return []
    if len(start) > PARSED_MAX:
        start, is_whole = start[:PARSED_MAX], False
    if not is_whole and media_type_of(content_type) == URLENCODED:
        start = start.rpartition(b"&")[0]
    return keys_in_body(content_type, Body(start), limits, is_whole)


def keys_in_body(content_type: str, body: Body, limits: Limits, is_whole: bool = True) -> list[str]:
    """Returns the values of the hidden field, also for a form that is beyond the limits."""
    keys: list[str] = []
    try:
        for value in find_values(FIELD.encode(), content_type, body):
            if len(keys) <= limits.fields:
                keys.append(value.decode("latin-1"))
            elif value:  # the form has too many fields, so it only matters that it has a key
                return [*keys, value.decode("latin-1")]
    except BrokenUpload:
        if is_whole:
            return []
    return keys


def keys_beyond_limits(content_type: str, content: bytes, limits: Limits) -> list[str] | None:
    """Returns the values of the hidden field, or None if the framework's parser should find them.

    That parser keeps all fields, so we spare it a long form that is beyond the limits.
    """
    if not START < len(content) <= PARSED_MAX:
        return None
    try:
        check_fields(content_type, Body(content), limits)
    except TooLarge:
        keys = keys_in_body(content_type, Body(content), limits)
        if any(keys) or media_type_of(content_type) == URLENCODED:
            return keys
    return None  # a framework can also read some uploads that we take for broken


def parts_of(
    texts: Iterable[tuple[str, str]], files: Iterable[tuple[str, str | None, str | None, BinaryIO]]
) -> bytes:
    """Returns the bytes that replace a form's body in the fingerprint of format 2.

    The result is empty for a form without parts. Each file is a tuple of field name, file name,
    media type and content. Afterwards each content is rewound to its start.
    """
    parts: list[object] = [list(text) for text in texts]
    for field, name, media_type, content in files:
        parts.append([field, name, media_type, hash_of(content)])
    return json.dumps(parts).encode() if parts else b""


def hash_of(content: BinaryIO) -> str:
    """Returns the SHA-256 of a file, and rewinds the file. It reads in pieces to save memory."""
    digest = hashlib.sha256()
    content.seek(0)
    for piece in iter(lambda: content.read(2**16), b""):
        digest.update(piece)
    content.seek(0)
    return digest.hexdigest()
