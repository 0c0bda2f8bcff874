"""The format of docs/formats.md, so that a rule can read and write the rows of a library."""

import hmac
import json
import os
import zlib
from dataclasses import dataclass

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from script import Headers

MARKER = bytes.fromhex("ff494b53")
NONCE = slice(8, 20)


@dataclass(frozen=True)
class Row:
    """What a sealed value is bound to."""

    owner: str
    fingerprint: bytes
    status: int
    step: str | None = None


@dataclass(frozen=True)
class Contents:
    headers: Headers
    body: bytes
    is_deflated: bool = False


class Secret:
    def __init__(self, text: str) -> None:
        self._key = hmac.digest(b"pg_idempotency 1", text.encode(), "sha256")
        self.label = MARKER + self._derive("id")[:4]

    def fingerprint(self, owner: str, digest: bytes) -> bytes:
        return self.label + self._derive("fingerprint", owner, digest.hex())[:24]

    def seal(self, row: Row, contents: Contents) -> bytes:
        body = zlib.compress(contents.body, wbits=-15) if contents.is_deflated else contents.body
        kind = b"z" if contents.is_deflated else b"p"
        plaintext = kind + json.dumps(contents.headers).encode() + b"\n" + body
        nonce = os.urandom(NONCE.stop - NONCE.start)
        ciphertext: bytes = self._cipher(row).encrypt(nonce, plaintext, self._bound(row))
        return self.label + nonce + ciphertext

    def unseal(self, row: Row, sealed: bytes) -> Contents:
        plaintext = self._cipher(row).decrypt(sealed[NONCE], sealed[NONCE.stop :], self._bound(row))
        line, _, body = plaintext[1:].partition(b"\n")
        is_deflated = {b"p": False, b"z": True}[plaintext[:1]]
        headers = [(name, value) for name, value in json.loads(line)]
        return Contents(headers, zlib.decompress(body, -15) if is_deflated else body, is_deflated)

    def _derive(self, *parts: str) -> bytes:
        return hmac.digest(self._key, "\0".join(parts).encode() + b"\1", "sha256")

    def _cipher(self, row: Row) -> AESGCM:
        if row.step is None:
            return AESGCM(self._derive("response", row.owner, row.fingerprint.hex()))
        return AESGCM(self._derive("step", row.owner, row.fingerprint.hex(), row.step))

    def _bound(self, row: Row) -> bytes:
        return self.label + str(row.status).encode()
