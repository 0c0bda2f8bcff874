"""Requests and responses, and the facts about them that the reference library reports."""
import hashlib
import json
import re
from dataclasses import dataclass, field, replace
from http import HTTPStatus

import covered_body
from store import HELD_BACK, Headers, Members, Reply


@dataclass(frozen=True)
class Route:
    action: str
    is_atomic: bool = True
    is_key_required: bool = False
    has_secret: bool = False
    has_steps: bool = False
    has_effect: bool = False
    create_principal: bool = True
    key_format: str | None = None
    max_body_values: int = 3_000_000
    ttl: str | None = None
    location: str | None = None
    ignore: tuple[str, ...] = ()
    older_fingerprints: tuple[str, ...] = ()
    temporary_statuses: tuple[int, ...] = ()
    replay_cookies: tuple[str, ...] = ()


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    content_type: str
    body: bytes
    key_lines: list[str]
    user: str | None
    guest: str | None
    tenant: str | None
    correlation_id: str | None
    headers: dict[str, str]  # by their names in lower case


@dataclass(frozen=True)
class Response:
    status: int
    headers: Headers = field(default_factory=dict)
    body: bytes = b""
    resource_id: str | None = None


def problem(status: int, code: str, **members: str) -> Response:
    headers: Headers = {"Content-Type": "application/problem+json"}
    if status in (409, 503):
        headers["Retry-After"] = "1"
    title = HTTPStatus(status).phrase
    document = {"type": "about:blank", "title": title, "status": status, "code": code}
    return Response(status, headers, json.dumps(document | members).encode())


def response_of(reply: Reply) -> Response:
    assert reply.status is not None
    return Response(reply.status, reply.headers or {}, reply.body or b"")


def committed_response(response: Response, reply: Reply) -> Response:
    """Puts the headers and the body of the server on top of the handler's."""
    on_top = reply.headers or {}
    replaced = {name.lower() for name in on_top}
    kept = {name: value for name, value in response.headers.items() if name.lower() not in replaced}
    body = response.body if reply.body is None else reply.body
    return Response(response.status, kept | on_top, body)


def passable(key: str) -> str:
    return re.sub("[^\x01-\x7f]", "\ufffd", key)


def form_keys(request: Request) -> list[str]:
    media_type = request.content_type.partition(";")[0].strip().lower()
    parts = None
    if media_type == "application/x-www-form-urlencoded":
        parts = covered_body.urlencoded_parts(request.body)
    elif media_type == "multipart/form-data":
        boundary = covered_body.parameters_of(request.content_type.encode()).get(b"boundary", b"")
        parts = covered_body.multipart_parts(request.body, boundary)
    fields = [part for part in parts or [] if part.name == b"idempotency_key"]
    return [passable(part.content.decode("latin-1")) for part in fields]


def is_by_script(headers: dict[str, str]) -> bool:
    if "sec-fetch-mode" in headers:
        return headers["sec-fetch-mode"] != "navigate"
    return (
        "hx-request" in headers
        or "x-turbo-request-id" in headers
        or headers.get("x-requested-with") == "XMLHttpRequest"
        or ("origin" in headers and "text/html" not in headers.get("accept", "text/html"))
    )


def fingerprint(request: Request, route: Route) -> str:
    covered = covered_body.Request(
        request.body, request.content_type, route.ignore, request.target, request.method
    )
    return str(covered_body.vector_of("", covered)["sha256"])


def older_members(request: Request, route: Route) -> Members:
    """A key can be older than the ignored fields, but a hash of those can reveal a card number."""
    older = route.older_fingerprints
    if not route.ignore:
        return {"older_fingerprints": older}
    older = (*older, fingerprint(request, replace(route, ignore=())))
    may_replace_draft = any(form_keys(request)) and is_by_script(request.headers)
    return {"older_fingerprints" if may_replace_draft else HELD_BACK: older}


def sender_members(request: Request) -> Members:
    if not request.user and request.guest:
        return {"user": hashlib.sha256(request.guest.encode()).hexdigest(), "guest": True}
    return {"user": request.user or None, "guest": False}


def request_members(request: Request, route: Route) -> Members:
    cookies = {"replay_cookies": True} if route.replay_cookies else {}
    key_format = {"key_format": route.key_format} if route.key_format else {}
    return {
        **sender_members(request),
        **older_members(request, route),
        **cookies,
        **key_format,
        "action": route.action,
        "fingerprint": fingerprint(request, route),
        "key": passable(",".join(request.key_lines)) if request.key_lines else None,
        "form_keys": form_keys(request),
        "by_script": is_by_script(request.headers),
        "tenant": request.tenant,
        "ttl": route.ttl,
        "location": route.location,
        "correlation_id": request.correlation_id,
        "create_principal": route.create_principal,
    }


def cookies_of(response: Response) -> list[str]:
    cookies: list[str] = []
    for name, values in response.headers.items():
        if name.lower() == "set-cookie":
            cookies += [values] if isinstance(values, str) else values
    return cookies


def name_of(cookie: str) -> str:
    return cookie.split("=")[0].strip()


def named_cookies(response: Response, route: Route) -> list[str]:
    return [cookie for cookie in cookies_of(response) if name_of(cookie) in route.replay_cookies]


def response_members(response: Response, route: Route) -> tuple[Members, bytes | None]:
    """Returns the arguments response and body of close."""
    members: Members = {"status": response.status, "resource_id": response.resource_id}
    if response.status in route.temporary_statuses:
        members["temporary"] = True
    if not route.has_secret:
        if cookies := named_cookies(response, route):
            members["cookies"] = cookies
        headers = {n: value for n, value in response.headers.items() if n.lower() != "set-cookie"}
        if response.body and "content-type" not in map(str.lower, headers):
            headers["Content-Type"] = ""  # else the server takes the body for JSON
        return members | {"headers": headers}, response.body
    location = {name: "" for name in response.headers if name.lower() == "location"}
    return members | {"headers": location, "secret": True}, None
