"""Keeps the hash and the responses of one request from PostgreSQL, and unseals its replays."""

import dataclasses
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from pg_idempotency._base.failure import Doomed
from pg_idempotency._base.keys import Guest, derived_key, principal_id
from pg_idempotency._base.log import RequestLog
from pg_idempotency._exchange.messages import FrameworkResponse, HandlerResponse, KeyedRequest
from pg_idempotency._exchange.messages import problem, resource_id_in
from pg_idempotency._store.sealing import LABEL_SIZE, MARKER, HeaderLines, Row, Secret, Secrets
from pg_idempotency._store.sealing import Unreadable
from pg_idempotency._store.store import OTHER_SECRET, Facts, Members, Reply, Store

MOST_ADOPTIONS = 2  # in one call of open()
NO_FINGERPRINT = "0" * 64
STEP_STATUS = 200
IN_PROGRESS = b'{"code":"request_in_progress"}'
# These headers describe one connection, one browser or one moment.
OMITTED_HEADER = re.compile(
    "connection|content-length|correlation-id|date|keep-alive|retry-after|server|set-cookie"
    "|trailer|transfer-encoding|upgrade|x-powered-by|(x-)?ratelimit.*"
)
# The same as in sql/requests/redirects.sql.
PATH_BEFORE_QUERY = re.compile(r"(?:[a-z]+://[^/?]*)?([^?]*)\?")

UNKNOWN_LABEL = (
    "refused a retry, because its key was stored under a secret that this process lacks (label "
    "{label}). Give every process the same IDEMPOTENCY_SECRET, and keep an old secret in that list "
    "until its keys have expired"
)
UNREADABLE = (
    "refused a retry, because its stored response cannot be opened (label {label}). Either its "
    "secret is missing from IDEMPOTENCY_SECRET, or somebody has changed or copied the row"
)
CANNOT_READ = (
    "This server cannot read the first request with this Idempotency-Key. "
    "Check its result before you send a new key."
)


class SealedRequest:
    """A request, with the secret and the fingerprint that all its steps and attempts share."""

    def __init__(
        self,
        request: KeyedRequest,
        members: Members,
        secrets: Secrets,
        store: Store,
        log: RequestLog,
    ) -> None:
        """members are those for idempotency_open. Raises Doomed if there is no secret."""
        self.members = members
        self._store = store
        self._log = log
        self._owner = owner_of(request.user, request.tenant)
        self._hashes = request.fingerprints
        self._secrets = secrets.find()
        if self._secrets:
            self._secret = self._secrets[0]
            self._fingerprints = self._keyed_with(self._secret)
        elif request.header or request.is_form:
            raise Doomed(secrets.how_to_set)
        else:  # PostgreSQL only has to refuse the missing key
            self._fingerprints = [NO_FINGERPRINT]

    def open(
        self, call: Callable[[Members], Reply], step: str | None = None, attempt: str | None = None
    ) -> Reply:
        """Calls idempotency_open, and calls it again if the key has another of our secrets."""
        reply = call(self._members_for(step, attempt))
        for _ in range(MOST_ADOPTIONS):
            if reply.stored_fingerprint is None or not self._adopt(reply.stored_fingerprint):
                break
            reply = call(self._members_for(step, attempt))
        return self.unsealed(reply, step if reply.next == "skip" else None)

    def unsealed(self, reply: Reply, step: str | None = None) -> Reply:
        """Replaces a sealed body with its content, or the whole reply with a 409.

        Other bodies are refusals, responses that an operator has given, or of an older format.
        """
        if reply.next not in ("send", "skip"):
            return reply
        sealed = reply.body or b""
        if not sealed.startswith(MARKER):
            if reply.is_under_other_secret and reply.stored_fingerprint is None:
                self._log.error(UNREADABLE.format(label="unknown"))
            return reply
        content = self._content_of(sealed, reply, step)
        if content is None:
            self._log.error(UNREADABLE.format(label=sealed[:LABEL_SIZE].hex()))
            return self._refusal()
        lines, body = content
        return dataclasses.replace(reply, headers=self._replayed(lines, reply), body=body)

    def facts_of_step(self, name: str, result: bytes) -> Facts:
        row = Row(self._owner, self._fingerprints[0], STEP_STATUS, name)
        return Facts({"size": len(result)}, self._secret.seal(row, [], result))

    def facts_of[R: FrameworkResponse](
        self, response: HandlerResponse[R], cookies: Sequence[str]
    ) -> Facts:
        """Seals even a response that will not be stored, because PostgreSQL can log statements."""
        status, headers = response.status, response.joined_headers
        members = {"status": status, "headers": stand_ins(status, headers, self.members["action"])}
        if response.is_incomplete:
            return Facts(members, None).adding(incomplete=True)
        if status == 409 and response.document.get("code") == "request_in_progress":
            return Facts(members, IN_PROGRESS)  # PostgreSQL has to see that this is not final
        lines = [
            (name, value)
            for name, value in (headers | self.headers_to_add(response)).items()
            if not OMITTED_HEADER.fullmatch(name)
        ]
        lines += [("set-cookie", cookie) for cookie in cookies]
        row = Row(self._owner, self._fingerprints[0], status)
        sealed = self._secret.seal(row, lines, response.body)
        resource_id = resource_id_in(response.document)
        return Facts(members, sealed).adding(resource_id=resource_id, size=len(response.body))

    def headers_to_add[R: FrameworkResponse](self, response: HandlerResponse[R]) -> dict[str, str]:
        """Our headers for a stored response, except those that the handler has set."""
        ours = {"cache-control": "no-store"}
        if response.status == 201 and (template := self.members.get("location")):
            if resource_id := resource_id_in(response.document):
                ours["location"] = template.replace("{resource_id}", resource_id.lower())
        return {name: value for name, value in ours.items() if name not in response.joined_headers}

    def _members_for(self, step: str | None, attempt: str | None) -> Members:
        current, *older = self._fingerprints
        further = {
            "sealed": True,
            "fingerprint": current,
            "older_fingerprints": older or None,
            "step": step,
            "attempt": attempt,
        }
        return self.members | {name: value for name, value in further.items() if value is not None}

    def _keyed_with(self, secret: Secret) -> list[str]:
        return [secret.fingerprint(self._owner, plain_hash) for plain_hash in self._hashes.current]

    def _secret_with(self, label: bytes) -> Secret | None:
        return next((secret for secret in self._secrets if secret.label == label), None)

    def _adopt(self, stored: str) -> bool:
        """Continues under the secret of a stored fingerprint. Returns False if we lack that secret.

        A plain hash goes to PostgreSQL only here, for a key whose row has a plain hash already.
        """
        label = bytes.fromhex(stored)[:LABEL_SIZE]
        if not label.startswith(MARKER):
            secret, candidates = self._secrets[0], self._hashes.current
            if stored not in candidates:
                candidates = [*candidates, *self._hashes.older()]
        elif found := self._secret_with(label):
            secret, candidates = found, self._keyed_with(found)
        else:
            self._log.error(UNKNOWN_LABEL.format(label=label.hex()))
            return False
        self._secret = secret
        self._fingerprints = [stored if stored in candidates else candidates[0]]
        return True

    def _content_of(
        self, sealed: bytes, reply: Reply, step: str | None
    ) -> tuple[HeaderLines, bytes] | None:
        """The reply does not say which of our fingerprints the row has, so we try each."""
        secret = self._secret_with(sealed[:LABEL_SIZE])
        if secret is None or reply.status is None:
            return None
        for fingerprint in self._fingerprints:
            try:
                return secret.unseal(Row(self._owner, fingerprint, reply.status, step), sealed)
            except Unreadable:
                continue
        return None

    def _replayed(self, lines: HeaderLines, reply: Reply) -> dict[str, Any]:
        headers: dict[str, Any] = {name.title(): value for name, value in lines}
        if headers.pop("Set-Cookie", None) and self.members.get("replay_cookies"):
            headers["Set-Cookie"] = [value for name, value in lines if name == "set-cookie"]
        if "Idempotent-Replay" in reply.headers:
            headers["Idempotent-Replay"] = reply.headers["Idempotent-Replay"]
        return headers

    def _refusal(self) -> Reply:
        """The same as PostgreSQL sends for a key under another secret."""
        correlation_id, error_url = self._log.correlation_id, self._store.error_url
        refusal = problem(
            409, "outcome_unknown", CANNOT_READ, correlation_id, error_url, reason=OTHER_SECRET
        )
        return Reply("send", refusal.status, refusal.headers, refusal.body)


def owner_of(user: str, tenant: str | None) -> str:
    """The principal, as PostgreSQL derives it. Guests share a principal, so we add their own id."""
    if isinstance(user, Guest):
        return (derived_key("guests") if tenant is None else derived_key("guests", tenant)) + user
    return principal_id(user, tenant)


def stand_ins(status: int, headers: Mapping[str, str], action: str) -> dict[str, str]:
    """Headers that lead PostgreSQL to the same decisions as the handler's, and reveal no more."""
    is_page = headers.get("content-type", "").startswith(("text/html", "application/xhtml"))
    result = {"Content-Type": "text/html" if is_page else ""}
    if 300 <= status < 400 and "location" in headers:
        found = PATH_BEFORE_QUERY.match(headers["location"])
        only_adds_query = found is not None and found[1] in ("", *action.split(" ")[1:2])
        result["Location"] = "?" if only_adds_query else "/"
    return result
