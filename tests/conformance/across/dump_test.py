"""What a backup and a log of all statements reveal, and what sealed rows cost on disk."""

import base64
import hashlib
import json
import os
import random
import secrets
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from running import LIBRARIES, post
from script import JSON, THROW, action, script, step, write
from trial import Trial, expect_fresh, new_key

KEYS_PER_MEASUREMENT = 200
BYTES_PER_LINE = 96  # of an order


@pytest.fixture
def logging_all_statements(t: Trial) -> Iterator[None]:
    t.execute("ALTER SYSTEM SET log_statement = 'all'")
    t.execute("SELECT pg_reload_conf()")
    t.wait_until(lambda: t.value("SHOW log_statement") == "all", "the new setting")
    yield
    t.execute("ALTER SYSTEM RESET log_statement")
    t.execute("SELECT pg_reload_conf()")


def send_secrets(t: Trial, service: str) -> dict[str, str]:
    """Returns each secret that the service has handled, by its place."""
    found = {place: secrets.token_hex(12) for place in ("body", "error", "header", "cookie")}
    request = json.dumps({"password": secrets.token_hex(4)}, separators=(",", ":")).encode()
    found["hash"] = hashlib.sha256(b"POST\n/own\n" + request).hexdigest()

    headers = [*JSON, ("Token", found["header"]), ("Set-Cookie", f"basket={found['cookie']}")]
    success = script(write(), headers=headers, body=json.dumps(found["body"]).encode())
    expect_fresh(post(t, service, "/own", success, request))
    t.key = new_key()
    error = script(write(), status=422, body=json.dumps(found["error"]).encode())
    expect_fresh(post(t, service, "/own", error, request), 422)

    if service not in ("go", "java"):
        t.key, found["step"] = new_key(), secrets.token_hex(12)
        token = action("query", f"SELECT reverse('{found['step'][::-1]}')")
        expect_fresh(post(t, service, "/steps", script(step("issue", token), THROW)), 500)
    return found


def places_revealed_by(text: bytes, found: dict[str, str]) -> set[str]:
    text = text.replace(b"\\\\n", b"")  # PostgreSQL's base64 has line breaks

    def spellings(secret: bytes) -> list[bytes]:
        in_base64 = [base64.b64encode(secret[offset:][:21]) for offset in range(3)]
        return [secret, secret.hex().encode(), *in_base64]

    return {
        place
        for place, secret in found.items()
        if any(spelling in text for spelling in spellings(secret.encode()))
    }


@pytest.mark.usefixtures("logging_all_statements")
@pytest.mark.parametrize("service", [*LIBRARIES, "old_express"])
def test_dump_and_log_reveal_only_what_format_5_stores(t: Trial, service: str) -> None:
    """The old service shows that the search finds what is there."""
    found = send_secrets(t, service)
    revealed = set(found) if service == "old_express" else set()
    assert places_revealed_by(subprocess.check_output("pg_dump"), found) == revealed
    assert places_revealed_by(Path(os.environ["SERVER_LOG"]).read_bytes(), found) == revealed


def order_of(size: int, chance: random.Random) -> bytes:
    def new_id() -> str:
        return str(uuid.UUID(int=chance.getrandbits(128), version=4))

    def new_line() -> dict[str, object]:
        sku, cents = f"SKU-{chance.randrange(10**5)}", chance.randrange(10**5)
        return {"id": new_id(), "sku": sku, "quantity": 1 + cents % 5, "unit_price": cents}

    lines = [new_line() for _ in range(size // BYTES_PER_LINE)]
    order = {"id": new_id(), "status": "confirmed", "currency": "EUR", "lines": lines}
    return json.dumps(order, separators=(",", ":")).encode()


def bytes_per_key(t: Trial, service: str, size: int) -> tuple[float, float]:
    """Returns the bytes of the table with its indexes and TOAST, and those of the WAL."""
    chance = random.Random(size)
    t.execute("TRUNCATE idempotency_keys")
    began = t.value("SELECT pg_current_wal_insert_lsn()::text")
    for _ in range(KEYS_PER_MEASUREMENT):
        t.key = new_key()
        expect_fresh(post(t, service, "/plain", script(write(), body=order_of(size, chance))))
    wal = t.value("SELECT pg_current_wal_insert_lsn() - %s::pg_lsn", began)
    disk = t.value("SELECT pg_total_relation_size('idempotency_keys')")
    return disk / KEYS_PER_MEASUREMENT, float(wal) / KEYS_PER_MEASUREMENT


@pytest.mark.parametrize("size", [200, 2_000, 4_000, 20_000])
def test_sealed_key_takes_no_more_room_from_2_kb_on(t: Trial, size: int) -> None:
    plain, sealed = bytes_per_key(t, "old_express", size), bytes_per_key(t, "express", size)
    print(f"disk and WAL per key of {size} bytes: {plain} plain, {sealed} sealed")
    overhead = 300 if size < 2_000 else 0  # a short body is not deflated
    assert sealed[0] <= plain[0] + overhead and sealed[1] <= plain[1] + overhead
