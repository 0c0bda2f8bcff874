"""Another process of the service, with a secret of its own, which a rule plays through SQL."""

import hashlib
import json
import uuid
from typing import Any

from script import JSON, Headers
from sealing import Contents, Row, Secret
from trial import Trial, expect


def hash_of(t: Trial, route: str, covered_body: str = "{}") -> bytes:
    return hashlib.sha256(f"POST\n{t.path(route)}\n{covered_body}".encode()).digest()


def secret_of_service(t: Trial) -> Secret | None:
    """Returns the secret of new keys, or None if the service stores plain rows."""
    return Secret(t.secrets[0]) if t.secrets else None


def as_stored(secret: Secret | None, owner: str, digest: bytes) -> bytes:
    return secret.fingerprint(owner, digest) if secret else digest


class Peer:
    """Serves the test's key. Without a secret it stores plain rows, as those of format 5."""

    def __init__(
        self,
        t: Trial,
        route: str,
        secret: Secret | None,
        body: str = "{}",
        has_wide_number: bool = False,
    ) -> None:
        self._t = t
        self._secret = secret
        self._fingerprint = as_stored(secret, t.user, hash_of(t, route, body))
        if has_wide_number:  # as in a plain row of format 7
            self._fingerprint = self._fingerprint[:16] + b"\xffIKN" + self._fingerprint[20:]
        self._request = t.members(route[1:]) | {"fingerprint": self._fingerprint.hex()}

    def respond(
        self, body: bytes, status: int = 201, headers: Headers = JSON, **members: object
    ) -> None:
        """Stores a response. The members go to idempotency_open."""
        claim = self._open(**members)
        response: dict[str, Any] = {"status": status, "headers": dict(headers)}
        if self._secret:
            contents = Contents([(name.lower(), value) for name, value in headers], body)
            body = self._secret.seal(Row(self._t.user, self._fingerprint, status), contents)
            response["headers"].pop("Set-Cookie", None)
        self._close(claim, response, body)

    def respond_after_a_write(self, body: bytes, status: int, headers: Headers = JSON) -> None:
        self.respond(body, status, headers, attempt=str(uuid.uuid4()), mark_first=True)

    def finish_step(self, name: str, result: bytes) -> None:
        claim = self._open(step=name)
        if self._secret:
            row = Row(self._t.user, self._fingerprint, 200, name)
            result = self._secret.seal(row, Contents([], result))
        self._close(claim, {}, result)

    def _open(self, **members: object) -> str:
        request = self._request | {"sealed": self._secret is not None} | members
        query = "SELECT next, claim::text FROM idempotency_open(%s)"
        [(next_step, claim)] = self._t.rival.execute(query, [json.dumps(request)]).fetchall()
        expect(next_step, "run", "next in the other process")
        return str(claim)

    def _close(self, claim: str, response: dict[str, Any], body: bytes) -> None:
        query = "SELECT idempotency_close(%s, %s, %s)"
        self._t.rival.execute(query, [claim, json.dumps(response), body])
        self._t.rival.commit()
