"""docs/formats.md is enough to find and read every recorded row.

The reader here follows that page, and uses neither PostgreSQL nor any code of the product. So it
fails if a recorded format has a kind of row or key that the page does not describe.
"""

import base64
import hashlib
import json
import re
import subprocess
import zlib
from dataclasses import dataclass
from pathlib import Path
from uuid import UUID

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

HERE = Path(__file__).parent
FOLDERS = sorted(rows.parent for rows in HERE.glob("*/rows.sql"))
MARKER = bytes.fromhex("ff494b53")

# What the recorded requests have sent.
SECRET = "only-for-the-tests-which-sealed-format-6"
SERVICES = ["express", "flask", "rails"]
TENANTS = ["a", "b", *SERVICES]
USERS = [*SERVICES, "node"]
USERS += ["01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa", "0A000000-0000-7000-8000-000000000001"]
GUESTS = [f"{prefix}{name}" for prefix in ("", "first of ", "second of ") for name in SERVICES]
HEADERS = [f"01890a5d-ac96-7b7c-8f89-37c3d0a6c00{digit:x}" for digit in range(1, 15)]
HEADERS += ["order-1", "order 2", "payment-1", "01890a5d-ac96-4b7c-8f89-37c3d0a6c003"]
STEPS = ["reserve", "finish"]


@dataclass(frozen=True)
class Row:
    principal: str
    key: str
    fingerprint: bytes
    status: int
    body: str | None


@dataclass(frozen=True)
class Origin:
    """What a reader has to know about a row's request."""

    owner: str
    step: str | None = None
    is_message: bool = False


def derived_key(*parts: str) -> str:
    text = b"".join(b"%d:%b" % (len(part.encode()), part.encode()) for part in parts)
    digest = bytearray(hashlib.sha256(text).digest()[:16])
    digest[6] = digest[6] & 0x0F | 0x80
    digest[8] = digest[8] & 0x3F | 0x80
    return str(UUID(bytes=bytes(digest)))


def as_uuid(text: str) -> str | None:
    found = re.fullmatch(r"[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}", text.lower())
    return found[0] if found else None


def principal_of(user: str, *tenant: str) -> str:
    uuid = as_uuid(user)
    return uuid if uuid and not tenant else derived_key("user", *tenant, uuid or user)


def key_of_guest(digest: str, key: str) -> str:
    hashed = derived_key("guest", digest, key)
    return key[:15] + hashed[15:19] + key[19] + hashed[20:]


def key_after_redirect(key: str) -> str:
    return f"{key[:24]}{(int(key[24:], 16) + 0x9E3779B97F4B) % 2**48:012x}"


def derive(*parts: str) -> bytes:
    hkdf = HKDF(SHA256(), 32, salt=b"pg_idempotency 1", info="\0".join(parts).encode())
    return hkdf.derive(SECRET.encode())


def unseal(sealed: bytes, row: Row, origin: Origin) -> bytes:
    label, nonce, ciphertext = sealed[:8], sealed[8:20], sealed[20:]
    assert label == MARKER + derive("id")[:4]
    if origin.step:
        key = derive("step", origin.owner, row.fingerprint.hex(), origin.step)
    else:
        key = derive("response", origin.owner, row.fingerprint.hex())
    plaintext = AESGCM(key).decrypt(nonce, ciphertext, label + b"%d" % -row.status)
    body = plaintext.partition(b"\n")[2]
    return zlib.decompress(body, wbits=-15) if plaintext.startswith(b"z") else body


def body_of(row: Row, origin: Origin) -> bytes:
    if row.status > 0:
        return (row.body or "").encode()
    stored = json.loads(row.body)
    if "base64" not in stored:
        return stored.get("body", "").encode()
    body = base64.b64decode(stored["base64"])
    return unseal(body, row, origin) if body.startswith(MARKER) else body


def rows_in(folder: Path) -> list[Row]:
    script = (folder / "rows.sql").read_text()
    lines = script.partition("COPY idempotency_keys FROM stdin;\n")[2].partition("\n\\.\n")[0]
    rows = []
    for line in lines.splitlines():
        principal, key, _, digits, _, status, body, *_ = line.replace("\\\\", "\\").split("\t")
        fingerprint = bytes.fromhex(digits.removeprefix("\\x"))
        rows.append(Row(principal, key, fingerprint, int(status), None if body == "\\N" else body))
    return rows


@pytest.fixture(scope="module")
def origins() -> dict[tuple[str, str], Origin]:
    """Each principal and key that the recorded requests can have led to."""
    keys = [as_uuid(header) or derived_key(header) for header in HEADERS]
    requests = {}
    for tenant in [[], *([name] for name in TENANTS)]:
        for principal in (principal_of(user, *tenant) for user in USERS):
            requests |= {(principal, key): principal for key in keys}
        guests = derived_key("guests", *tenant)
        for digest in (hashlib.sha256(guest.encode()).hexdigest() for guest in GUESTS):
            requests |= {(guests, key_of_guest(digest, key)): guests + digest for key in keys}
    found = {}
    for (principal, key), owner in requests.items():
        found[principal, key] = found[principal, key_after_redirect(key)] = Origin(owner)
        for step in STEPS:
            found[principal, derived_key(principal, key, f"step {step}")] = Origin(owner, step)
    messages = derived_key("messages")
    for service in SERVICES:
        found[messages, derived_key("billing", service)] = Origin(messages, is_message=True)
    return found


def as_recorded(body: bytes) -> str:
    """As send() of lib.sh prints it."""
    return subprocess.check_output(["cat", "-v"], input=body.replace(b"\n", b"")).decode()


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.name)
def test_each_row_has_what_its_client_got(folder, origins):
    responses = (folder / "responses").read_text()
    for row in rows_in(folder):
        origin = origins[row.principal, row.key]
        if row.status in (100, 101, 102) or row.body == '{"one_time_secret": true}':
            continue
        body = body_of(row, origin)
        if origin.step:
            assert json.loads(body)
        elif origin.is_message:
            assert (row.status, row.fingerprint) == (204, hashlib.sha256(b"").digest())
        elif folder.name == "1":
            assert re.search(rf"(?m)^{row.status}\|.*\|{re.escape(body.decode())}$", responses)
        else:
            shown = re.escape(as_recorded(body))
            assert re.search(rf"(?m)^\S+ \S+ {abs(row.status)} .* replay=\S* {shown}\.$", responses)


def test_a_sealed_row_has_the_keyed_fingerprint_of_its_request():
    user = principal_of("express")
    stored = {(row.principal, row.key): row.fingerprint for row in rows_in(HERE / "6")}
    plain = hashlib.sha256(b'POST\n/payments\n{"amount":5}').digest()
    with_query = hashlib.sha256(plain + b"unknown").hexdigest()

    keyed = MARKER + derive("id")[:4] + derive("fingerprint", user, with_query)[:24]

    assert stored[user, HEADERS[4]] == keyed


def test_a_plain_row_marks_a_wide_number():
    stored = {(row.principal, row.key): row.fingerprint for row in rows_in(HERE / "7")}
    first = hashlib.sha256(b'POST\n/orders\n{"to":1790000000000000000}').digest()

    marked = first[:16] + bytes.fromhex("ff494b4e") + first[-12:]

    assert stored[principal_of("express"), HEADERS[0]] == marked
