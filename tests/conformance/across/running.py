"""The services that run.sh has started, and a request to one of them."""

import os
import urllib.parse

from client import Call, Request, Response
from script import Headers
from trial import Trial

URLS = dict(pair.split("=") for pair in os.environ["SERVICES"].split())

# These have today's code and both secrets. The service stage has AtMostOnce on its route /own.
PACKAGES = ["express", "fastify", "hono", "django", "flask", "fastapi", "rails"]
LIBRARIES = ["stage", "express", "django", "rails", "go", "java"]
OLD = ["old_express", "old_django", "old_rails"]


def post(
    t: Trial,
    service: str,
    target: str,
    handler: str,
    body: bytes = b"{}",
    content_type: str = "application/json",
    headers: Headers = (),
) -> Response:
    usual = [("Idempotency-Key", t.key), ("User", t.user), ("Script", handler)]
    request = Request(target, [*usual, ("Content-Type", content_type), *headers], body)
    return Call(urllib.parse.urlsplit(URLS[service]), request, timeout=120).final_response()
