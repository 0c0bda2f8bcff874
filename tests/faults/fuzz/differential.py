#!/usr/bin/env python3
# Compares the canonicaliser with an independent strict reader in Python, on documents that are made at random: writes their vectors and has the unit
# tests read them. What Node with the npm package canonicalize 4.0.0 wrote for the first 5,000 accepted documents is recorded as a hash.
# Called by tests/tools/fingerprint.sh with the path of unit_tests. Any other command that reads the file in $VECTORS can follow "--".
import argparse
import hashlib
import json
import os
import pathlib
import random
import struct
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
folder = pathlib.Path(__file__).parent
sys.path.insert(0, str(folder.parents[1] / "vectors"))
import strict_json  # noqa: E402

SEED = 1
RECORDED = 5000
# SHA-256 of "ok HEX" lines for the first 5,000 accepted documents of the seed above.
NODE_WROTE = "9771bcb226cbf8dcbadda43af114d3991f7b631a50e363ede245004d66f47d9f"


class Generator(random.Random):
    """Everything from random(), the one method that gives the same sequence in every version of Python."""

    def randrange(self, start, stop=None):
        return int(self.random() * start) if stop is None else start + int(self.random() * (stop - start))

    def choice(self, options):
        return options[self.randrange(len(options))]

    def choices(self, options, k):
        return [self.choice(options) for _ in range(k)]

    def randbytes(self, size):
        return bytes(self.randrange(256) for _ in range(size))


parser = argparse.ArgumentParser()
parser.add_argument("program")
parser.add_argument("arguments", nargs="*", default=["--gtest_filter=Fingerprint.PublishedVectors"])
parser.add_argument("--documents", type=int, default=5200)
parser.add_argument("--mutations", type=int, default=5000)
parser.add_argument("--numbers", type=int, default=100_000)
parser.add_argument("--seed", type=int, default=SEED)
options = parser.parse_args()
rng = Generator(options.seed)

NUMBERS_A_DOCUMENT = 500
CHARACTERS = ["a", "b", "Z", "0", " ", "/", '"', "\\", "\n", "\t", "\b", "\x00", "\x1f", "\x7f", "\x80", "é", "ö", "€", "Ж", "中", "\u2028", "\ud7ff", "\ue000",
              "\ufb33", "\uffff", "\U00010000", "\U0001F600", "\U0010FFFF"]
SHORT = {'"': '\\"', "\\": "\\\\", "/": "\\/", "\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r", "\t": "\\t"}


def escaped(c):
    units = c.encode("utf-16-be")
    return "".join("\\u" + rng.choice([str.lower, str.upper])(units[i : i + 2].hex()) for i in range(0, len(units), 2))


def spelt(text):
    """A string as one of the many ways to write it."""
    out = []
    for c in text:
        must = c < " " or c in '"\\'
        way = rng.random()
        out.append(SHORT[c] if c in SHORT and (must or way < 0.3) and way < 0.7 else escaped(c) if must or way < 0.15 else c)
    return '"' + "".join(out) + '"'


def text():
    if rng.random() < 0.3:
        return "common prefix " + "".join(rng.choices(CHARACTERS, k=rng.randrange(3)))
    return "".join(rng.choices(CHARACTERS, k=rng.choice([0, 1, 2, 3, 5, 8, 15, 16, 17, 40])))


def literal():
    """A number that a double holds, in one of the many ways to write it."""
    kind = rng.randrange(6)
    if kind == 0:
        return rng.choice(["", "-"]) + str(rng.randrange(10 ** rng.randrange(1, 25)))
    if kind == 1:
        value = struct.unpack(">d", rng.randbytes(8))[0]
        return "%.*e" % (rng.choice([0, 5, 14, 15, 16, 17, 25, 40]), value) if abs(value) < 1e308 else "0"
    if kind == 2:
        return rng.choice(["", "-"]) + f"{rng.randrange(10 ** rng.randrange(1, 8))}.{rng.randrange(10 ** rng.randrange(1, 20))}"
    if kind == 3:
        return f"{rng.randrange(1, 10)}{rng.choice(['', '.5', '.0', '.125000'])}{rng.choice('eE')}{rng.choice(['', '+', '-'])}{rng.randrange(30)}"
    if kind == 4:  # around where the layout changes
        return rng.choice(["0.00000", "0.000000", "0.0000000", "-0.0000001"]) + str(rng.randrange(10**rng.randrange(1, 18)))
    # Half way between two doubles, and close to it.
    bits = rng.randrange(2**52, 2**53) * 2 + 1
    return str(bits * 2 ** rng.randrange(10)) + rng.choice(["", ".0", ".000000000000000001", ".000000000000000000000000"])


def space():
    return rng.choice(["", "", "", " ", "\n  ", "\t", "\r\n", " " * 20])


def document(depth):
    kind = rng.randrange(9 if depth else 5)
    if kind == 0:
        return rng.choice(["true", "false", "null"])
    if kind < 3:
        return literal()
    if kind < 5:
        return spelt(text())
    if kind == 5:
        return "[" + ",".join(space() + document(depth - 1) + space() for _ in range(rng.randrange(6))) + "]"
    if kind == 6:  # records of one shape
        names = list(dict.fromkeys(text() for _ in range(rng.randrange(1, 6))))
        record = lambda: "{" + ",".join(spelt(name) + ":" + document(0) for name in names) + "}"  # noqa: E731
        return "[" + ",".join(record() for _ in range(rng.randrange(1, 5))) + "]"
    names = [text() for _ in range(rng.choice([0, 1, 2, 3, 5, 8, 20]))]
    if rng.random() < 0.95:
        names = list(dict.fromkeys(names))
    return "{" + ",".join(space() + spelt(name) + space() + ":" + space() + document(depth - 1) + space() for name in names) + "}"


TOKENS = [b'"', b"\\", b"{", b"}", b"[", b"]", b",", b":", b"\\u", b"\\ud800", b"\\udc00", b"e", b"-", b".", b"0", b"1e999", b"\x00", b"\x80", b"\xc3", b"\xed\xa0\x80",
          b"\xf0\x9f", b"\xef\xbb\xbf", b"\xff", b" ", b"null", b"//", b"'", b"NaN", b"\n"]


def mutated(data):
    data = bytearray(data)
    for _ in range(rng.choice([1, 1, 1, 2, 3])):
        at = rng.randrange(len(data) + 1)
        way = rng.randrange(5)
        if way == 0:
            del data[at : at + rng.randrange(1, 4)]
        elif way == 1:
            data[at:at] = rng.choice(TOKENS)
        elif way == 2 and data:
            data[at % len(data)] = rng.randrange(256)
        elif way == 3 and data:
            begin = rng.randrange(len(data))
            data[at:at] = data[begin : begin + rng.randrange(1, 20)]
        else:
            data = data[:at]
    return bytes(data)


def list_of_numbers():
    return ("[" + ",".join(literal() for _ in range(NUMBERS_A_DOCUMENT)) + "]").encode()


recorded = hashlib.sha256()
accepted = 0
vectors = []
for kind, count, make in (("document", options.documents, lambda: document(4).encode()),
                          ("mutation", options.mutations, lambda: mutated(document(3).encode())),
                          ("list of numbers", options.numbers // NUMBERS_A_DOCUMENT, list_of_numbers)):
    for i in range(count):
        body = make()
        sha256, canonical, _ = strict_json.fingerprint("POST", "/", body)
        vectors.append({"name": f"{kind} {i}", "method": "POST", "path": "/", "body": body.hex(), "sha256": sha256,
                        "canonical": None if canonical is None else canonical.hex(), **strict_json.in_plain_row(sha256, canonical)})
        if kind == "document" and canonical and accepted < RECORDED:
            accepted += 1
            recorded.update(b"ok " + canonical.hex().encode() + b"\n")
if options.seed == SEED and accepted == RECORDED and recorded.hexdigest() != NODE_WROTE:
    sys.exit("the strict reader does not write what Node wrote")
with tempfile.NamedTemporaryFile("w") as file:
    json.dump(vectors, file)
    file.flush()
    done = subprocess.run([options.program, *options.arguments], env={**os.environ, "VECTORS": file.name})
sys.exit(done.returncode)
