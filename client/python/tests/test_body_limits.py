"""The option max_body_values. A conformance rule has each limit with its response."""

import contextlib
import gzip
import json
import random
import tracemalloc
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from database import new_key
from django.test import override_settings
from services import JSON, Middleware, Response

from pg_idempotency._fingerprint import bodies, forms
from pg_idempotency._fingerprint.bodies import URLENCODED, Body, TooLarge
from pg_idempotency._fingerprint.canonical_json import canonical, canonical_rows
from pg_idempotency._fingerprint.fingerprint import ParsedForm, Request, fingerprint
from pg_idempotency._fingerprint.fingerprint import Fingerprints
from pg_idempotency._fingerprint.form_parts import read_form, without_boundary
from pg_idempotency._fingerprint.limits import Limits

MB = 10**6
EMOJI = "\U0001f600".encode()
UPLOAD = "multipart/form-data; boundary=b"
PART = b"--b\r\nContent-Disposition: form-data; name=%b\r\n\r\n%b\r\n"
Start = Callable[..., Any]


@contextlib.contextmanager
def memory_below(size: int) -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < size
    finally:
        tracemalloc.stop()


def request_with(body: bytes, content_type: str, values: int, **more: Any) -> Request:
    return Request("POST", "/", b"", content_type, Body(body), limits=Limits(values), **more)


def form_with_key(content_type: str, start: bytes, key: str) -> bytes:
    if content_type == URLENCODED:
        return start + b"&idempotency_key=" + key.encode()
    return start + PART % (b"idempotency_key", key.encode()) + b"--b--\r\n"


def random_text(chance: random.Random) -> str:
    return "".join(chance.choices('a[]{},:"\\\0\x7f\xe9\U0001f600', k=chance.randrange(6)))


def random_value(chance: random.Random, depth: int) -> tuple[object, int]:
    """Returns it with its count of [ { , and : outside of strings."""
    if depth == 0:
        return random_text(chance), 0
    children = [random_value(chance, chance.randrange(depth)) for _ in range(chance.randrange(4))]
    count = max(len(children), 1) + sum(count for _, count in children)
    if chance.random() < 0.5:
        return [child for child, _ in children], count
    members = {f"{i}{random_text(chance)}": child for i, (child, _) in enumerate(children)}
    return members, count + len(members)


@pytest.mark.parametrize("value", [0, -1, 1.0, "3000", True, None])
def test_invalid_option_is_refused_at_the_start(start: Start, value: object) -> None:
    for kind in "flask", "fastapi":
        with pytest.raises(ValueError, match="max_body_values must be a positive integer"):
            start(kind, max_body_values=value)
    with override_settings(IDEMPOTENCY_MAX_BODY_VALUES=value):
        with pytest.raises(ValueError, match="max_body_values must be a positive integer"):
            Middleware(lambda request: None)


@pytest.mark.parametrize("piece", [1, 2, 7, 1000])
def test_json_has_its_count_wherever_a_piece_ends(monkeypatch: Any, piece: int) -> None:
    monkeypatch.setattr(bodies, "PIECE", piece)
    chance = random.Random(piece)
    for _ in range(200):
        value, count = random_value(chance, 4)
        text = json.dumps([value], ensure_ascii=False) + chance.choice(["", " ", "[0,0]", '"]'])
        body = b"  " + text.encode()
        uncounted = fingerprint(request_with(body, JSON, MB))
        assert fingerprint(request_with(body, JSON, count + 1)) == uncounted
        with pytest.raises(TooLarge, match=f"at most {count} names and values"):
            fingerprint(request_with(body, JSON, count))
        fingerprint(request_with(body + b"\xc3", JSON, count))  # only UTF-8 has the limit


@pytest.mark.parametrize("line", [b"1,%b\n", b'"1","%b"\n', b'{"a":"%b"}\n', b"name,%b\n"])
def test_lines_of_text_are_not_parsed(line: bytes) -> None:
    request = request_with(line % EMOJI * MB, "text/plain", 3000)
    with memory_below(4 * MB):
        Fingerprints(request, [])


def test_depth_does_not_multiply_the_memory() -> None:
    request = request_with(b"[" * 999 + b'"%b"' % (b"a" * MB) + b"]" * 999, JSON, 300_000)
    with memory_below(10 * MB):
        Fingerprints(request, ["/*/a"])


def test_inflated_form_has_the_limits() -> None:
    request = request_with(gzip.compress(b"a&" * 300), URLENCODED, 3000, content_encoding="gzip")
    with pytest.raises(TooLarge, match="300 form fields"):
        Fingerprints(request, ["/a"])


def test_compressed_json_beyond_the_default_is_not_parsed() -> None:
    body = gzip.compress(b"[" + b"{}," * 3 * MB + b"{}]")
    with memory_below(8 * MB):
        Fingerprints(Request("POST", "/", b"", JSON, Body(body), content_encoding="gzip"), [])


@pytest.mark.parametrize(
    "rules, statuses", [({}, [201, 201, 422]), ({"ignored_fields": ["/at"]}, [413] * 3)]
)
def test_body_beyond_the_limit_counts_as_bytes_unless_a_field_is_ignored(
    start: Start, kind: str, rules: dict[str, Any], statuses: list[int]
) -> None:
    service, key = start(kind, max_body_values=10, routes={"/**": rules}), new_key()
    service.handle(lambda context: context.write("order"))
    body = json.dumps([0] * 20).encode()
    assert [service.post(key, one).status for one in (body, body, body + b" ")] == statuses


@pytest.mark.parametrize("content_type", [JSON, "text/csv", URLENCODED])
def test_django_applies_its_limit_only_if_the_view_reads_the_whole_body(
    start: Start, content_type: str
) -> None:
    streaming, reading = start("django", atomic=False), start("django", atomic=False)
    streaming.handle(lambda context: Response(201, text=str(len(context.request.read()))))
    reading.handle(lambda context: context.request.body and None)
    body, key = b"1" * 3 * MB, new_key()
    first, retry = (streaming.post(key, body, content_type) for _ in range(2))
    assert (first.text, retry.is_replay) == (str(len(body)), True)
    assert streaming.post(key, body + b"2", content_type).status == 422
    assert reading.post(True, body, content_type).status == 400


@pytest.mark.parametrize("content_type", [URLENCODED, UPLOAD])
def test_form_whose_bytes_are_gone_has_the_limits_with_ignored_fields(content_type: str) -> None:
    form = ParsedForm([("a", "")] * 301, [])
    request = Request("POST", "/", b"", content_type, None, form, limits=Limits(3000))
    with pytest.raises(TooLarge):
        Fingerprints(request, ["/at"])


@pytest.mark.parametrize(
    "content_type, start",
    [
        pytest.param(URLENCODED, b"a&" * MB, id="fields"),
        pytest.param(URLENCODED, b"a=" + b"%41" * MB, id="escapes"),
        pytest.param(URLENCODED, b"idempotency_key&" * 1000, id="empty keys"),
        pytest.param(UPLOAD, PART % (b'"%b"' % (b'\\"' * MB), b""), id="long name"),
        pytest.param(UPLOAD, PART % (b"a" + b"\r\na:" * MB, b""), id="headers"),
    ],
)
def test_key_is_found_in_little_memory(content_type: str, start: bytes) -> None:
    form = form_with_key(content_type, start, "key")
    with memory_below(MB + 8 * len(form)):
        keys = forms.keys_in(content_type, form, True, Limits(3000))
    assert keys[-1] == "key" and len(keys) < 400


def test_searches_agree_with_plain_code(monkeypatch: Any) -> None:
    monkeypatch.setattr(bodies, "PIECE", 4)
    chance = random.Random(1)
    words = b"idempotency_key %69dempotency%5f%6Bey & & & = = % %41 + - --b".split()
    for _ in range(2000):
        text = b"".join(chance.choices(words, k=12)) + b"&idempotency_key=%41%41%41"
        keys = forms.keys_in(URLENCODED, text, True)
        fields = read_form(URLENCODED, Body(text)).fields
        values = [value for name, value in fields if name == forms.FIELD.encode()]
        assert keys == [value.decode("latin-1") for value in values]
        assert keys[-1] == "AAA"
        assert b"".join(without_boundary(Body(text), b"b")) == text.replace(b"--b", b"--")

        last = chance.choice([None, "\ud83d", "\ud83d\ude00", 1.0])
        rows = json.dumps([[random_text(chance), last]]).encode()
        assert canonical_rows(rows) == canonical(rows)


@pytest.mark.parametrize(
    "content_type, fields",
    [(URLENCODED, b"a=1&" * 300), (UPLOAD, PART % (b'"a"', b"1") * 100)],
    ids=["form", "upload"],
)
@pytest.mark.parametrize("user", ["someone", None])
def test_hidden_field_behind_a_limit_counts_as_a_key(
    start: Start, kind: str, content_type: str, fields: bytes, user: object
) -> None:
    service = start(kind, principal=lambda request: user, max_body_values=3000)
    service.handle(lambda context: None)
    form = form_with_key(content_type, fields, new_key())
    statuses = [service.post(False, form, content_type).status for _ in range(2)]
    if user is None:
        assert (statuses, service.runs) == ([201, 201], 2)
    elif content_type == URLENCODED:
        assert (statuses, service.runs) == ([201, 201], 1)
    else:
        assert (statuses, service.runs) == ([413, 413], 0)
