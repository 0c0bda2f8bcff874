"""Long bodies and fingerprints in client/java. The handlers are in ServletFeatures.java."""

import hashlib
import json
import os
from pathlib import Path
from typing import Any

import pytest
from middleware_test import trial
from proxy import FORBIDDEN
from rules.requests import FORM, upload
from script import ORDER
from sealing import Secret
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

__all__ = ["trial"]  # the fixture t

MIB = 1 << 20
VECTORS = Path(__file__).parents[3] / "vectors" / "fingerprint.json"


def hash_of(content: bytes) -> bytes:
    return hashlib.sha256(content).hexdigest().encode()


def expect_hash(t: Trial, digits: str) -> None:
    """Checks that the key's fingerprint is this hash, keyed with the service's first secret."""
    secret = Secret(os.environ["IDEMPOTENCY_SECRET"].split(",")[0])
    assert t.stored("request_sha256") == secret.fingerprint(t.user, bytes.fromhex(digits))


def spools(t: Trial, **request: object) -> int:
    return int(t.post(ORDER, "/servlet/spools", **request).body)


def test_each_body_has_the_fingerprint_that_postgresql_would_make(t: Trial) -> None:
    """PostgreSQL made the fingerprint of some keys of formats 4 and 5, which have to replay."""
    # Since format 7, PostgreSQL marks a wide number, and a library that seals does not.
    vectors = [vector for vector in json.loads(VECTORS.read_text()) if "in_plain_row" not in vector]
    bodies = {bytes.fromhex(vector["body"]) for vector in vectors}
    for body in sorted(bodies | {b"", b" ", b"\t\r\n -1.0", b" true", b" false", b" null"}):
        t.key = new_key()
        expect_fresh(t.post(ORDER, "/any/own", body=body))
        query = "SELECT encode(idempotency_fingerprint('POST', '/any/own', %s), 'hex')"
        expect_hash(t, t.value(query, body))


A_FORM = {"content_type": FORM, "body": b"b=x+%C3%A9&a=2&&c&a=%F0%9F%98%80"}
AN_UPLOAD = dict(zip(("content_type", "body"), upload("first", b"\xff\r\n")))
HASHES = {
    "Latin-1": "899708c3444f803283edd6b7a97bb9b289203e6c9a7c637fcb2dea1661e6bf73",
    "UTF-8": "69bedb15ca5166b2b112608baf99b766c083c43935fe9b62bd87f48050d5d91b",
    "Latin-1, query": "3f6e837b713a59e2b878ee3a23b37f85412601f9196b60216c2a7c463a9c31f9",
    "UTF-8, query": "14220c837e68ba89c7f22bb76f429bac4a83a21596a28360a2a749557399c55e",
    "PUT as bytes": "6141ae2a14903e0defb4519eb4aadcbb8f3d45dc3bb5e85bf02cd79e6939dce1",
    "PUT as fields": "527962afd444e397fb782f030f5b650ba0b5b361ccacd1574ac509f5f1ba4228",
    "upload": "4b43af55b8e0900af8fa8089325f7781a39a80d2b251d82ce590a2252686ed97",
    "upload, query": "c734164fe0eab3cca7d24a0dee06ff75cc5a83bf3fa9592dde969586d4a60b76",
}


# A form without a charset is read as its container reads it, so Tomcat and Jetty can differ.
@pytest.mark.parametrize(
    ("target", "sent", "on_tomcat", "on_jetty"),
    [
        ("/own", A_FORM, "Latin-1", "UTF-8"),
        ("/own?", A_FORM, "Latin-1", "UTF-8"),
        ("/own?a=1&z=%20", A_FORM, "Latin-1, query", "UTF-8, query"),
        ("/own", A_FORM | {"content_type": f"{FORM}; charset=UTF-8"}, "UTF-8", "UTF-8"),
        ("/own", A_FORM | {"method": "PUT"}, "PUT as bytes", "PUT as fields"),
        ("/own", AN_UPLOAD, "upload", "upload"),
        ("/own?a=1&z=%20", AN_UPLOAD, "upload, query", "upload, query"),
    ],
)
def test_form_keeps_the_fingerprint_of_stored_keys(
    t: Trial, target: str, sent: dict[str, Any], on_tomcat: str, on_jetty: str
) -> None:
    response = t.post(ORDER, target, **sent)
    expect_fresh(response)
    name = on_jetty if response.header("Server") else on_tomcat  # only Jetty sends that header
    expect_hash(t, HASHES[name])


@pytest.mark.parametrize(("length", "is_canonical"), [(MIB, True), (MIB + 1, False)])
def test_json_is_canonical_up_to_1_mib(t: Trial, length: int, is_canonical: bool) -> None:
    body = b"{}".ljust(length)
    assert t.post(ORDER, "/servlet/hash", body=body).body == hash_of(body)
    covered = b"{}" if is_canonical else body
    expect_hash(t, hash_of(b"POST\n/servlet/hash\n" + covered).decode())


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
    expect_hash(t, hash_of(b"POST\n/unparsed\n" + body_with(b"")).decode())


def test_upload_that_breaks_off_does_not_spend_its_key(t: Trial) -> None:
    content_type, body = upload("first", bytes(1000))
    t.start(ORDER, "/own", content_type=content_type, body=body, is_whole=False).break_off()
    expect_fresh(t.post(ORDER, "/own", content_type=content_type, body=body))
    t.expect_effects("order")
