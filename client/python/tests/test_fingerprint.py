"""The fingerprint of the package, against the vectors and against the C++ code."""

import gzip
import json
import os
import pathlib
import random
import struct
import subprocess
import sys

import pytest

from pg_idempotency._fingerprint import bodies
from pg_idempotency._fingerprint.bodies import Body
from pg_idempotency._fingerprint.canonical_json import canonical
from pg_idempotency._fingerprint.fingerprint import CoveredJson, Request, covered_body, fingerprint
from pg_idempotency._fingerprint.fingerprint import Fingerprints

ROOT = pathlib.Path(__file__).resolve().parents[3]
TOOL = ROOT / os.environ.get("BUILD", "build") / "idempotency-fingerprint"
RANDOM_REQUESTS = int(os.environ.get("RANDOM_REQUESTS", 300))
SEED = int(os.environ.get("RANDOM_SEED", 1))


def vectors(name):
    return json.loads((ROOT / "tests/vectors" / name).read_text())


def request_of(method, target, content_type, body):
    path, _, query = target.partition("?")
    return Request(method, path, query.encode(), content_type, Body(body))


def of_the_tool(method, target, content_type, body, ignore=()):
    options = [word for pointer in ignore for word in ("--ignore", pointer)]
    command = [TOOL, method, target, "-", "--content-type", content_type, *options]
    return subprocess.run(command, input=body, capture_output=True, check=True).stdout.decode()[:64]


def test_vectors_of_json():
    for vector in vectors("fingerprint.json"):
        body = bytes.fromhex(vector["body"])
        request = Request(vector["method"], vector["path"], body=Body(body))
        assert fingerprint(request) == vector["sha256"], vector["name"]


@pytest.fixture(params=[1, 7, bodies.PIECE], ids="pieces of {} bytes".format)
def any_pieces(request, monkeypatch):
    monkeypatch.setattr(bodies, "PIECE", request.param)


def test_vectors_of_queries_forms_uploads_and_ignored_fields(any_pieces):
    for vector in vectors("requests.json"):
        body = bytes.fromhex(vector["body"])
        request = request_of(vector["method"], vector["target"], vector["content_type"], body)
        found = covered_body(request, vector["ignore"])
        covered = found.rounded if isinstance(found, CoveredJson) else b"".join(found)
        assert covered.hex() == vector["covered"], vector["name"]
        assert fingerprint(request, vector["ignore"]) == vector["sha256"], vector["name"]


@pytest.mark.parametrize("pointer", ["sent_at", "/items/*", "/a~2"])
def test_ignored_field_has_to_point_to_a_member(pointer):
    with pytest.raises(ValueError, match="JSON Pointer"):
        fingerprint(Request("POST", "/"), [pointer])


@pytest.mark.parametrize(
    "inner",
    ["1", "[ ]", '{"b": 1, "a": [2, {}]}', "[1,]", "[}", '{"a": 1, "a": 2}', "{1: 2}", "1 2"],
)
@pytest.mark.parametrize("depth", [997, 1000])
def test_deep_documents_agree_with_the_cpp_code(inner, depth):
    body = ("[ " * depth + inner + " ]" * depth).encode()
    assert fingerprint(Request("POST", "/", body=Body(body))) == of_the_tool(
        "POST", "/", "a/b", body
    )


@pytest.mark.parametrize("opener, closer", [("[", "]"), ('{"a":', "}")])
def test_depth_is_limited_even_if_python_allows_more(opener, closer):
    deepest, too_deep = ((opener * depth + "1" + closer * depth).encode() for depth in (1000, 1001))
    recursion_limit = sys.getrecursionlimit()
    sys.setrecursionlimit(5000)
    try:
        assert canonical(deepest) == deepest
        assert canonical(too_deep) is None
    finally:
        sys.setrecursionlimit(recursion_limit)


@pytest.mark.parametrize(
    "document",
    [
        '{"a": 1, "a": ":"}',
        r'{"a": 1, "\u0061": 2}',
        r'{"a": 1, "a": "\u003a"}',
        r'{"b": 1, "a": "\u003A"}',
        r'{"a": "\ud800", "a": 1}',
        "[-0, -0.0, 999999999999999, -999999999999999]",
        "[ 9007199254740993 ]",
        r'{"\ue000": 1, "\ud83d\ude00": 2}',
        r'{"\uffff": 1, "\ud83d\ude00": 2}',
        r'{"\ud83d\ude00": 1, "\ud7ff": 2}',
    ],
)
def test_duplicates_long_integers_and_the_order_of_names_agree_with_the_cpp_code(document):
    facts = ("POST", "/", "a/b", document.encode())
    assert fingerprint(request_of(*facts)) == of_the_tool(*facts)


def test_random_numbers_agree_with_the_cpp_code():
    generator = random.Random(SEED)
    bits = (struct.pack("Q", generator.getrandbits(64)) for _ in range(3000))
    numbers = [struct.unpack("d", one)[0] for one in bits]
    numbers += [generator.random() * 10 ** generator.randint(-9, 23) for _ in range(3000)]
    body = json.dumps([number for number in numbers if abs(number) < float("inf")]).encode()
    assert canonical(body) is not None
    assert fingerprint(Request("POST", "/", body=Body(body))) == of_the_tool(
        "POST", "/", "a/b", body
    )


@pytest.fixture
def random_request(monkeypatch):
    """The generator that the C++ code is tested with. It is a script, so its main is left out."""
    script = ROOT / "tests/faults/fuzz/random_requests.py"
    monkeypatch.setattr(sys, "path", list(sys.path))
    recursion_limit, names = sys.getrecursionlimit(), {"__file__": str(script)}
    exec(script.read_text().partition("\ndef main(")[0], names)
    sys.setrecursionlimit(recursion_limit)  # its imports raise it
    return names["request"]


def test_random_requests_agree_with_the_cpp_code(random_request, monkeypatch):
    random.seed(SEED)
    for _ in range(RANDOM_REQUESTS):
        monkeypatch.setattr(bodies, "PIECE", random.choice([1, 5, 64, 2**16]))
        drawn = random_request()
        facts = (drawn.method, drawn.target, drawn.content_type, drawn.body)
        assert fingerprint(request_of(*facts), drawn.ignore) == of_the_tool(*facts, drawn.ignore)


def test_compressed_body_also_matches_the_sealed_row_of_a_library_that_does_not_decode():
    request = Request("POST", "/", body=Body(gzip.compress(b"{}")), content_encoding="gzip")
    decoded = Request("POST", "/", body=Body(b"{}"))
    assert Fingerprints(request, []).current == [fingerprint(decoded), fingerprint(request)]
