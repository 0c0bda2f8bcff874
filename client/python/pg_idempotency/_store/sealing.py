"""The format of sealed rows, and the secrets that seal them. PostgreSQL never sees a secret.

Every library reads the rows of every other, so the format is frozen. See docs/formats.md.
"""

import dataclasses
import functools
import hmac
import json
import os
import zlib
from collections.abc import Callable, Iterable, Sequence

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from pg_idempotency._base.log import logger

VARIABLE = "IDEMPOTENCY_SECRET"
SHORTEST_SECRET = 32  # bytes
NO_SECRET = (
    "A request with an Idempotency-Key needs a secret, which encrypts its stored response, but "
    "there is none, or one of those that you gave us is shorter than 32 bytes. Set the environment "
    "variable IDEMPOTENCY_SECRET, or {alternatives}. Every process needs the same, lasting value. "
    "Make one with: openssl rand -hex 32"
)

SALT = b"pg_idempotency 1"
MARKER = b"\xffIKS"  # begins each label. It is not UTF-8, so PostgreSQL keeps the bytes.
LABEL_SIZE = 8
NONCE_SIZE = 12
FINGERPRINT_SIZE = 32
PLAIN, DEFLATED = b"p", b"z"
DEFLATE_FROM = 512  # bytes
RAW_DEFLATE = -zlib.MAX_WBITS
ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))

# The names are in lowercase, and a value has one character per byte.
type HeaderLines = Sequence[tuple[str, str]]


class Unreadable(Exception):
    """A sealed value has been changed, or belongs to another row."""


@dataclasses.dataclass
class Row:
    """The facts that a sealed value is bound to, so that a copy is useless in any other row."""

    owner: str
    fingerprint: str  # as sent to idempotency_open
    status: int
    step: str | None = None


class Secret:
    """One secret. Its label begins all that it makes, and so tells which secret a row needs."""

    def __init__(self, value: bytes) -> None:
        self._key = hmac.digest(SALT, value, "sha256")
        self.label = (MARKER + self._derive("id"))[:LABEL_SIZE]

    def fingerprint(self, owner: str, plain_hash: str) -> str:
        """Keys the hash of a request, so that nobody can test guesses of a password against it."""
        keyed = self.label + self._derive("fingerprint", owner, plain_hash)
        return keyed[:FINGERPRINT_SIZE].hex()

    def seal(self, row: Row, headers: HeaderLines, body: bytes) -> bytes:
        kind, content = _packed(body)
        line = ENCODER.encode(headers)
        plaintext = b"".join((kind, line.encode(errors="backslashreplace"), b"\n", content))
        nonce = os.urandom(NONCE_SIZE)
        ciphertext = self._cipher_of(row).encrypt(nonce, plaintext, self._associated_data(row))
        return b"".join((self.label, nonce, ciphertext))

    def unseal(self, row: Row, sealed: bytes) -> tuple[HeaderLines, bytes]:
        """Returns the headers and the body, or raises Unreadable."""
        rest = memoryview(sealed)[LABEL_SIZE:]
        nonce, ciphertext = rest[:NONCE_SIZE], rest[NONCE_SIZE:]
        try:
            plaintext = self._cipher_of(row).decrypt(nonce, ciphertext, self._associated_data(row))
            head, _, content = plaintext.partition(b"\n")
            headers = [(name, value) for name, value in json.loads(head[1:])]
            return headers, _unpacked(head[:1], content)
        except (InvalidTag, ValueError, zlib.error) as error:
            raise Unreadable from error

    def _cipher_of(self, row: Row) -> AESGCM:
        """Each row has its own key, which keeps random nonces far from the limit of GCM."""
        if row.step is None:
            return AESGCM(self._derive("response", row.owner, row.fingerprint))
        return AESGCM(self._derive("step", row.owner, row.fingerprint, row.step))

    def _associated_data(self, row: Row) -> bytes:
        return b"%b%03d" % (self.label, row.status)

    def _derive(self, *parts: str) -> bytes:
        """The first block of HKDF-Expand (RFC 5869). The constructor has done HKDF-Extract."""
        return hmac.digest(self._key, "\0".join(parts).encode() + b"\1", "sha256")


class Secrets:
    """Finds the secrets of an application: our option or else the variable, then the framework's.

    It looks for them in each request, because an application may load its settings late.
    """

    def __init__(
        self,
        alternatives: str,
        option: Callable[[], object],
        of_framework: Callable[[], Iterable[object]] = tuple,
    ) -> None:
        """alternatives names the option and the framework's setting, for the error message."""
        self.how_to_set = NO_SECRET.format(alternatives=alternatives)
        self._option = option
        self._of_framework = of_framework

    def find(self) -> list[Secret]:
        """The first secret seals new keys. The list is empty if one of our own is too short.

        It raises no error, because an error tracker would record the variables of this method.
        """
        own = _entries_of(self._option()) or _entries_of(os.environ.get(VARIABLE))
        if any(len(value) < SHORTEST_SECRET for value in own):
            return []
        of_framework = [_bytes_of(value) for value in self._of_framework() if value]
        return [_secret_of(value) for value in own + of_framework]

    def log_if_missing(self) -> None:
        """For the start, which must not fail, because builds and migrations need no secret."""
        if not self.find():
            logger.error("%s", self.how_to_set)


_secret_of = functools.lru_cache(maxsize=64)(Secret)


def _entries_of(setting: object) -> list[bytes]:
    """The setting is a text with commas, or a list as for SECRET_KEY_FALLBACKS."""
    if not setting:
        return []
    if isinstance(setting, (list, tuple)):
        return [entry for item in setting for entry in _entries_of(item)]
    entries = map(bytes.strip, _bytes_of(setting).split(b","))
    return [entry for entry in entries if entry]


def _bytes_of(value: object) -> bytes:
    """Frameworks also take bytes, and lazy objects that stand for a string."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    return str(value).encode(errors="surrogateescape")


def _packed(body: bytes) -> tuple[bytes, bytes]:
    """PostgreSQL cannot compress a ciphertext, so we compress the body first."""
    if len(body) >= DEFLATE_FROM:
        deflated = zlib.compress(body, level=1, wbits=RAW_DEFLATE)
        if len(deflated) < len(body):
            return DEFLATED, deflated
    return PLAIN, body


def _unpacked(kind: bytes, content: bytes) -> bytes:
    if kind == DEFLATED:
        return zlib.decompress(content, wbits=RAW_DEFLATE)
    if kind != PLAIN:
        raise Unreadable
    return content
