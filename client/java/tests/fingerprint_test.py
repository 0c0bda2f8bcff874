"""The filter's canonical JSON agrees with the vectors, an independent reader and PostgreSQL."""

import json
import math
import os
import shlex
import subprocess
from pathlib import Path

import psycopg
import pytest
from java_services import BUILD, JAVA, JAVAC, ROOT


@pytest.fixture(name="checker", scope="module")
def built_checker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("checker")
    source = ROOT / "client/java/tests/CheckVectors.java"
    subprocess.run([*JAVAC, "-d", folder, "-cp", f"{BUILD}/*", source], check=True)
    command = [*JAVA, "-cp", f"{folder}:{BUILD}/*", "pgidempotency.CheckVectors"]
    program = folder / "check"
    program.write_text(f"#!/bin/sh\nexec {shlex.join(command)}\n")
    program.chmod(0o755)
    return program


def check(checker: Path, vectors: Path) -> None:
    subprocess.run([checker], env=os.environ | {"VECTORS": str(vectors)}, check=True)


def test_published_vectors(checker: Path) -> None:
    check(checker, ROOT / "tests/vectors/fingerprint.json")


def test_random_documents(checker: Path) -> None:
    sizes = "--documents=1000", "--mutations=3000", "--numbers=50000"
    subprocess.run([ROOT / "tests/faults/fuzz/differential.py", checker, *sizes], check=True)


def test_numbers_that_java_prints_differently(checker: Path, tmp_path: Path) -> None:
    numbers = [math.ldexp(1, exponent) for exponent in range(-1074, 1024)]
    numbers += [float(f"{digit}e{exponent}") for digit in "125" for exponent in range(-324, 308)]
    numbers += [math.nextafter(number, side) for number in numbers for side in (0, math.inf)]
    # PostgreSQL marks a body with wide numbers, and the filter does so only if one of them is long.
    body = json.dumps([*numbers, 1790000000000000001]).encode()
    with psycopg.connect(dbname="test") as database:
        query = "SELECT encode(idempotency_fingerprint('POST', '/', %s), 'hex')"
        [(sha256,)] = database.execute(query, [body]).fetchall()
    vector = {"name": "powers", "method": "POST", "path": "/", "body": body.hex(), "sha256": sha256}
    vectors = tmp_path / "vectors.json"
    vectors.write_text(json.dumps([vector]))
    check(checker, vectors)
