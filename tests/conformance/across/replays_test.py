"""A request that one library has answered is replayed by each other one. run.sh starts them."""

import itertools
import json
import urllib.parse
from pathlib import Path
from typing import Any

import pytest
import running
from client import Call, Request, Response
from script import COUNT, ORDER, RANDOM, THROW, action, script, step, write
from trial import Trial, expect_fresh, expect_problem, expect_replay

# Go and Java hash a form as bytes, and have no steps, so they meet the others in secrets_test.py.
URLS = {name: running.URLS[name] for name in ["stage", *running.PACKAGES]}
PAIRS = list(itertools.permutations(URLS, 2))

Vector = dict[str, Any]
VECTORS: dict[str, Vector] = {
    vector["name"]: vector for vector in json.loads(Path("tests/vectors/requests.json").read_text())
}
# The first request, its retry, and a request that is another one.
KINDS = {
    "JSON": ("JSON", "bare question mark", "key and CSRF token count in JSON"),
    "query": ("query", "query", "query in another order"),
    "form": ("form", "form in another order", "form with another value"),
    "upload": ("file", "file before the field", "file with another content"),
}


def is_for_every_framework(vector: Vector) -> bool:
    has_own_key = b"idempotency_key" in bytes.fromhex(vector["body"])
    is_plain = vector["method"] == "POST" and not vector["ignore"] and not has_own_key
    # Fastify refuses that itself.
    is_empty_json = vector["content_type"] == "application/json" and not vector["body"]
    return is_plain and not is_empty_json and not vector["needs_bytes"]


def post(
    t: Trial, service: str, name: str = "JSON", handler: str = ORDER, route: str = "/plain"
) -> Response:
    """Sends the vector of this name."""
    vector = VECTORS[name]
    target, body = vector["target"].replace("/orders", route, 1), bytes.fromhex(vector["body"])
    return running.post(t, service, target, handler, body, vector["content_type"])


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("first", URLS)
def test_all_others_replay_a_request_and_refuse_another(t: Trial, first: str, kind: str) -> None:
    request, retry, another = KINDS[kind]
    response = post(t, first, request)
    expect_fresh(response)
    for service in URLS.keys() - {first}:
        expect_replay(post(t, service, retry), response)
        expect_problem(post(t, service, another), 422, "idempotency_key_reuse")
    t.expect_effects("order")


@pytest.mark.parametrize("first", URLS)
def test_all_others_replay_bytes_and_headers(t: Trial, first: str) -> None:
    headers = [("Content-Type", "application/pdf"), ("Content-Language", "fr")]
    handler = script(write(), status=200, headers=headers, body=b"%PDF\x00\xff")
    response = post(t, first, handler=handler)
    assert response.body == b"%PDF\x00\xff"
    for service in URLS.keys() - {first}:
        replay = post(t, service)
        expect_replay(replay, response)
        assert [(name, replay.header(name)) for name, _ in headers] == headers


@pytest.mark.parametrize("tenant", [[], [("Tenant", "shop")]])
def test_all_packages_replay_a_guest_of_the_stage(t: Trial, tenant: list[tuple[str, str]]) -> None:
    headers = [("Idempotency-Key", t.key), ("Guest", t.user), ("Script", ORDER), *tenant]
    request = Request("/plain", [*headers, ("Content-Type", "application/json")], b"{}")

    def post_to(service: str) -> Response:
        return Call(urllib.parse.urlsplit(URLS[service]), request, timeout=120).response()

    response = post_to("stage")
    expect_fresh(response)
    for service in URLS:
        expect_replay(post_to(service), response)


@pytest.mark.parametrize("name", [n for n, v in VECTORS.items() if is_for_every_framework(v)])
def test_all_packages_replay_a_vector_that_the_stage_has_stored(t: Trial, name: str) -> None:
    response = post(t, "stage", name)
    expect_fresh(response)
    for service in URLS.keys() - {"stage"}:
        assert post(t, service, name).body == response.body, service


@pytest.mark.parametrize("first, second", PAIRS)
def test_another_library_finishes_the_steps(t: Trial, first: str, second: str) -> None:
    reserve = step("reserve", COUNT, write("seat"), RANDOM)
    assert post(t, first, handler=script(reserve, THROW), route="/steps").status == 500
    handler = script(reserve, step("pay", write("payment")), action("key", "charge"))
    response = post(t, second, handler=handler, route="/steps")
    expect_fresh(response)
    derived = t.value("SELECT idempotency_key(%s, %s, 'charge')::text", t.user, t.key)
    assert response.json()[1:] == [derived]
    t.expect_attempts(1)
    t.expect_effects("payment", "seat")
