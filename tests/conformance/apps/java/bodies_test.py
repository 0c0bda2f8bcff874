"""Long bodies and fingerprints in client/java. The handlers are in ServletFeatures.java."""

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest
from middleware_test import trial
from proxy import FORBIDDEN
from rules.requests import FORM, upload
from script import ORDER
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

__all__ = ["trial"]  # the fixture t

MIB = 1 << 20
VECTORS = Path(__file__).parents[3] / "vectors" / "fingerprint.json"


def hash_of(content: bytes) -> bytes:
    return hashlib.sha256(content).hexdigest().encode()


def stored_fingerprint(t: Trial) -> bytes:
    return str(t.stored("encode(request_sha256, 'hex')")).encode()


def spools(t: Trial, **request: object) -> int:
    return int(t.post(ORDER, "/servlet/spools", **request).body)


def test_each_body_has_the_fingerprint_that_postgresql_would_make(t: Trial) -> None:
    """PostgreSQL made the fingerprint of some keys of formats 4 and 5, which have to replay."""
    bodies = {bytes.fromhex(vector["body"]) for vector in json.loads(VECTORS.read_text())}
    for body in sorted(bodies | {b"", b" ", b"\t\r\n -1.0", b" true", b" false", b" null"}):
        t.key = new_key()
        expect_fresh(t.post(ORDER, "/any/own", body=body))
        query = "SELECT encode(idempotency_fingerprint('POST', '/any/own', %s), 'hex')"
        assert stored_fingerprint(t).decode() == t.value(query, body), body[:100]


A_FORM = {"content_type": FORM, "body": b"b=x+%C3%A9&a=2&&c&a=%F0%9F%98%80"}
AN_UPLOAD = dict(zip(("content_type", "body"), upload("first", b"\xff\r\n")))


# A form without a charset is read as its container reads it, so Tomcat and Jetty can differ.
@pytest.mark.parametrize(
    ("target", "sent", "on_tomcat", "on_jetty"),
    [
        ("/own", A_FORM, "899708c3", "69bedb15"),
        ("/own?", A_FORM, "899708c3", "69bedb15"),
        ("/own?a=1&z=%20", A_FORM, "3f6e837b", "14220c83"),
        ("/own", A_FORM | {"content_type": f"{FORM}; charset=UTF-8"}, "69bedb15", "69bedb15"),
        ("/own", A_FORM | {"method": "PUT"}, "6141ae2a", "527962af"),
        ("/own", AN_UPLOAD, "4b43af55", "4b43af55"),
        ("/own?a=1&z=%20", AN_UPLOAD, "c734164f", "c734164f"),
    ],
)
def test_form_keeps_the_fingerprint_of_stored_keys(
    t: Trial, target: str, sent: dict[str, Any], on_tomcat: str, on_jetty: str
) -> None:
    response = t.post(ORDER, target, **sent)
    expect_fresh(response)
    start = on_jetty if response.header("Server") else on_tomcat  # only Jetty sends that header
    assert stored_fingerprint(t).decode()[:8] == start


@pytest.mark.parametrize(("length", "is_canonical"), [(MIB, True), (MIB + 1, False)])
def test_json_is_canonical_up_to_1_mib(t: Trial, length: int, is_canonical: bool) -> None:
    body = b"{}".ljust(length)
    assert t.post(ORDER, "/servlet/hash", body=body).body == hash_of(body)
    covered = b"{}" if is_canonical else body
    assert stored_fingerprint(t) == hash_of(b"POST\n/servlet/hash\n" + covered)


def test_long_body_stays_out_of_the_database_and_counts_to_its_end(t: Trial) -> None:
    t.expect_proxy("/own")
    body = b'["%s"' % FORBIDDEN + b" " * 3 * MIB + b"]"
    first = t.post(ORDER, "/servlet/hash", body=body)
    assert first.body == hash_of(body)
    expect_replay(t.post(ORDER, "/servlet/hash", body=body), first)
    other = t.post(ORDER, "/servlet/hash", body=body[:-1] + b"}")
    expect_problem(other, 422, "idempotency_key_reuse")


def test_temporary_file_is_gone_after_each_kind_of_end(t: Trial) -> None:
    body = b"a" * 2 * MIB
    assert spools(t, body=body) == 1
    for route, status in ("hash", 200), ("broken", 500), ("async", 200):
        key = new_key()
        expect_fresh(t.post(ORDER, f"/servlet/{route}", body=body, key=key), status)
        t.post(ORDER, f"/servlet/{route}", body=body, key=key)
    t.key = new_key()
    t.start(ORDER, "/servlet/hash", body=body * 2, is_whole=False).break_off()
    t.wait_until(lambda: spools(t, key="") == 0, "the removal of all files")
    assert t.stored("true") is None


def test_upload_of_50_mb_runs_once(t: Trial) -> None:
    content = bytes(50_000_000)
    uploads = upload("first", content), upload("second", content), upload("first", content + b"a")
    first, retry, other = (
        t.post(ORDER, "/servlet/file_hash", content_type=a, body=b) for a, b in uploads
    )
    assert first.body == hash_of(content)
    expect_replay(retry, first)
    expect_problem(other, 422, "idempotency_key_reuse")
    t.expect_effects("order")


@pytest.mark.parametrize("length", [0, 2 * MIB])
def test_boundary_of_an_unparsed_upload_does_not_count(t: Trial, length: int) -> None:
    """Boundaries fill most of this body, so many of them lie across the end of a buffer."""

    def body_with(boundary: bytes) -> bytes:
        part = b"--%s\r\nA: b\r\n\r\n-\r\n" % boundary
        return part * (1 + length // 70) + b"--%s--\r\n" % boundary

    boundaries = b"a" * 67, b"b" * 60
    first, retry = (
        t.post(
            ORDER,
            "/unparsed",
            content_type=f'multipart/form-data; boundary="{boundary.decode()}"',
            body=body_with(boundary),
        )
        for boundary in boundaries
    )
    assert first.body == hash_of(body_with(boundaries[0]))
    expect_replay(retry, first)
    assert stored_fingerprint(t) == hash_of(b"POST\n/unparsed\n" + body_with(b""))


def test_upload_that_breaks_off_does_not_spend_its_key(t: Trial) -> None:
    content_type, body = upload("first", bytes(1000))
    t.start(ORDER, "/own", content_type=content_type, body=body, is_whole=False).break_off()
    expect_fresh(t.post(ORDER, "/own", content_type=content_type, body=body))
    t.expect_effects("order")
