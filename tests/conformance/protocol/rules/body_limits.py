"""Bodies whose fingerprint would need too much memory. The routes below /any have low limits."""

import gzip
import json
import re
from pathlib import Path
from typing import Any

from rules import rule
from rules.requests import FORM, expect_fingerprint
from script import ORDER
from trial import Failure, Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

VECTORS = Path(__file__).resolve().parents[3] / "vectors" / "body_limits.json"
ADVICE = re.compile("any.*max_?body_?values", re.IGNORECASE)


def expect_refusal(t: Trial, route: str, limit: str, **request: Any) -> None:
    t.key = new_key()
    response = t.post(ORDER, route, **request)
    expect_problem(response, 413, "content_too_large")
    detail = response.json()["detail"]
    expect(f"at most {limit}." in detail, True, f"{limit} in {detail!r}")
    t.expect_nothing_committed()

    expect_fresh(t.post(ORDER, route))
    expect(t.take_effects(), ["order"], "effects of the same key with a small body")


def expect_acceptance(t: Trial, route: str, **request: Any) -> None:
    t.key = new_key()
    first = t.post(ORDER, route, **request)
    expect_fresh(first)
    expect_replay(t.post(ORDER, route, **request), first)
    expect(t.take_effects(), ["order"], "effects")


def try_vector(t: Trial, route: str, vector: dict[str, Any]) -> None:
    body = "".join(text * times for text, times in vector["body"]).encode()
    request = {"body": body, "content_type": vector["content_type"]}
    if vector["limit"] is None:
        expect_acceptance(t, route, **request)
        return
    if vector["content_type"].startswith("multipart/"):  # a retry has another boundary
        expect_refusal(t, route, vector["limit"], **request)
    else:
        expect_acceptance(t, route, **request)
        expect_fingerprint(t, route, body.decode())
    expect_fresh(t.post(ORDER, route, key="", **request))
    expect(t.take_effects(), ["order"], "effects without a key")
    if vector["content_type"] == "text/plain":  # some frameworks refuse a compressed form
        compressed = {"body": gzip.compress(body), "headers": [("Content-Encoding", "gzip")]}
        expect_acceptance(t, route, **(request | compressed))
        expect_fingerprint(t, route, body.decode())


@rule("body_limits", "key_format", "one_transaction", "own_commits", "log")
def body_beyond_a_limit_is_hashed_as_bytes_or_refused(t: Trial) -> None:
    for vector in json.loads(VECTORS.read_text())["bodies"]:
        for route in "/any/plain", "/any/own":
            try:
                try_vector(t, route, vector)
            except Failure as failure:
                raise Failure(f"{vector['name']} on {route}: {failure}") from failure
    t.wait_until(lambda: any(map(ADVICE.search, t.log_lines())), "a line with the option")


@rule("body_limits", "key_format", "one_transaction", "own_commits", "form_keys")
def form_beyond_a_limit_is_protected_by_its_hidden_key(t: Trial) -> None:
    for route in "/any/plain", "/any/own":
        body = f"idempotency_key={new_key()}&article=".encode() + b"%D0%B0" * 2000
        expect_acceptance(t, route, body=body, content_type=FORM, key="")
