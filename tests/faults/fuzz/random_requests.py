#!/usr/bin/env python3
"""Compares client/core with tests/vectors/covered_body.py on random forms, uploads and pointers.

It writes their vectors, and has the unit tests read them.
"""

from __future__ import annotations

import argparse
import json
import os
import pathlib
import random
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "vectors"))
from covered_body import Request, vector_of  # noqa: E402

# There are few of each, so that names repeat and pointers match.
MEMBERS = ["a", "b", "0", "1", "*", "", "a/b", "~", '"', "\\", "\n", "\x1f", "\u00e9", "}"]
NAMES = [b"a", b"b", b"[]", b"[0]", b"[1]", b"[a]", b"[", b"]", b"%22", b"\xc3\xa9", b"_csrf"]
TOKENS = [
    *NAMES,
    b"%",
    b"%4",
    b"%41",
    b"%fF",
    b"%-1",
    b"%0A",
    b"+",
    b"&",
    b"=",
    b";",
    b'"',
    b"\\",
    b"/",
    b"'",
    b" ",
    b"\t",
    b"\r\n",
    b"\r\n\r\n",
    b"--",
    b"\r\n--B",
    b"\0",
    b"\xff",
    b":",
]
rng = random.Random()


def some(tokens: list[bytes], most: int) -> bytes:
    return b"".join(rng.choices(tokens, k=rng.randint(0, most)))


def pointer() -> str:
    steps = rng.choices(["a", "b", "0", "*", "*", rng.choice(MEMBERS)], k=rng.randint(0, 2))
    steps.append(rng.choice(["a", "b", rng.choice(MEMBERS).replace("*", "0")]))
    return "".join("/" + step.replace("~", "~0").replace("/", "~1") for step in steps)


def value(depth: int) -> object:
    size = rng.randint(0, 4)
    kind = rng.random() if depth else 1
    if kind < 0.55:
        return {rng.choice(["a", "b", rng.choice(MEMBERS)]): value(depth - 1) for _ in range(size)}
    if kind < 0.8:
        return [value(depth - 1) for _ in range(size)]
    return rng.choice([None, True, -1.5, ",]", *MEMBERS])


def document() -> Request:
    return Request(json.dumps(value(3)).encode())


def form() -> Request:
    pairs = [some(NAMES, 3) + b"=" + some(TOKENS, 3) for _ in range(rng.randint(0, 8))]
    return Request(b"&".join(pairs), "application/x-www-form-urlencoded")


def part() -> bytes:
    name = rng.choice([b'; name="%s"', b";NAME = %s "]) % some(NAMES, 3)
    file_name = rng.choice([b'; filename="%s"', b"; filename=%s", b"; filename*=UTF-8''%s"])
    parameters = [name, file_name % some(TOKENS, 2), b"; flag"][: rng.randint(1, 3)]
    rng.shuffle(parameters)
    head = b"Content-Disposition: form-data" + b"".join(parameters)
    return b"--B\r\n" + head + b"\r\n\r\n" + some(TOKENS, 2) + b"\r\n"


def upload() -> Request:
    body = b"".join(part() for _ in range(rng.randint(0, 5))) + b"--B--\r\n"
    media_type = rng.choice(["multipart/form-data"] * 9 + ["multipart/mixed"])
    return Request(body, media_type + rng.choice(["; boundary=B", ';a="b;c"; Boundary="B"']))


def damaged(body: bytes) -> bytes:
    at = rng.randint(0, len(body))
    end = at + rng.randint(0, 3)
    return body[:at] + some(TOKENS, 2) + body[end:]


def request() -> Request:
    made = rng.choice([document, form, upload])()
    return made._replace(
        body=damaged(made.body) if rng.random() < 0.3 else made.body,
        ignore=tuple(pointer() for _ in range(rng.randint(0, 3))),
        target="/a" + rng.choice(["", "?", "?b=1", "??"]),
    )


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("program", help="the path of unit_tests")
    parser.add_argument("--requests", type=int, default=3000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    rng.seed(options.seed)
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump([vector_of(f"request {i}", request()) for i in range(options.requests)], file)
        file.flush()
        command = [options.program, "--gtest_filter=HttpFingerprint.AgreesWithTheVectors"]
        return subprocess.run(command, env={**os.environ, "REQUEST_VECTORS": file.name}).returncode


sys.exit(main())
