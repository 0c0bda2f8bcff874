"""The package seals rows as the shared vectors say, so that every library can read them."""

import dataclasses
import json
import pathlib

import pytest

from pg_idempotency._exchange.sealed_request import OMITTED_HEADER, stand_ins
from pg_idempotency._store.sealing import Row, Secret, Secrets, Unreadable

FILE = pathlib.Path(__file__).resolve().parents[3] / "tests/vectors/sealing.json"
VECTORS = json.loads(FILE.read_text(encoding="utf-8"))


@pytest.fixture(autouse=True)
def empty_tables():
    """These tests need no server."""


def each(vectors):
    return pytest.mark.parametrize("vector", vectors)


def secret_of(vector):
    return Secret(vector["secret"].encode())


def row_of(vector):
    return Row(vector["owner"], vector["fingerprint"], vector["status"], vector.get("step"))


def content_of(vector):
    return [tuple(line) for line in vector["headers"]], vector["body"].encode()


@each(VECTORS["rows"])
def test_fingerprint(vector):
    assert secret_of(vector).fingerprint(vector["owner"], vector["hash"]) == vector["keyed"]


@each([row for row in VECTORS["rows"] if not row.get("only_open")])
def test_seal(vector, monkeypatch):
    monkeypatch.setattr("os.urandom", lambda size: bytes.fromhex(vector["nonce"]))
    assert secret_of(vector).seal(row_of(vector), *content_of(vector)).hex() == vector["sealed"]


@each(VECTORS["rows"])
def test_unseal(vector):
    sealed = bytes.fromhex(vector["sealed"])
    assert secret_of(vector).unseal(row_of(vector), sealed) == content_of(vector)


@each([row for row in VECTORS["rows"] if row.get("only_open")])
def test_long_body_is_deflated(vector):
    secret, row = secret_of(vector), row_of(vector)
    sealed = secret.seal(row, *content_of(vector))
    assert len(sealed) < len(vector["body"])
    assert secret.unseal(row, sealed) == content_of(vector)


@pytest.mark.parametrize(
    "change", [{"owner": "other"}, {"fingerprint": "0" * 64}, {"status": 200}, {"step": ""}]
)
def test_value_is_useless_in_another_row(change):
    vector = VECTORS["rows"][0]
    row = dataclasses.replace(row_of(vector), **change)
    with pytest.raises(Unreadable):
        secret_of(vector).unseal(row, bytes.fromhex(vector["sealed"]))


def test_shortened_value_is_unreadable():
    vector = VECTORS["rows"][0]
    sealed = bytes.fromhex(vector["sealed"])
    for size in range(len(sealed)):
        with pytest.raises(Unreadable):
            secret_of(vector).unseal(row_of(vector), sealed[:size])


@each(VECTORS["secrets"])
def test_list_of_secrets(vector, monkeypatch):
    monkeypatch.setenv("IDEMPOTENCY_SECRET", vector["text"])
    found = Secrets("", option=lambda: None, of_framework=lambda: ["framework"]).find()
    expected = [] if vector["secrets"] is None else [*vector["secrets"], "framework"]
    assert [one.label for one in found] == [Secret(text.encode()).label for text in expected]


@each(VECTORS["content_types"])
def test_stand_in_of_a_content_type(vector):
    headers = stand_ins(201, {"content-type": vector["value"], "location": "/7"}, "POST /orders")
    assert headers == {"Content-Type": vector["stand_in"]}


@each(VECTORS["locations"])
def test_stand_in_of_a_location(vector):
    headers = stand_ins(307, {"location": vector["value"]}, vector["action"])
    assert headers["Location"] == vector["stand_in"]


def test_headers_that_are_not_sealed():
    names = VECTORS["omitted_headers"] + VECTORS["kept_headers"]
    assert list(filter(OMITTED_HEADER.fullmatch, names)) == VECTORS["omitted_headers"]
