"""The filter seals as the vectors say. boot_test.py shows where its secret comes from."""

import subprocess
from pathlib import Path

import pytest
from java_services import BUILD, JAVA, JAVAC, ROOT


@pytest.fixture(name="classes", scope="module")
def built_checker(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("checker")
    source = ROOT / "client/java/tests/CheckSealing.java"
    subprocess.run([*JAVAC, "-d", folder, "-cp", f"{BUILD}/*", source], check=True)
    return folder


def check(classes: Path, file: str, *lists: str) -> None:
    command = [*JAVA, "-cp", f"{classes}:{BUILD}/*", "pgidempotency.CheckSealing"]
    subprocess.run([*command, ROOT / "tests/vectors" / file, *lists], check=True)


def test_vectors_of_sealing(classes: Path) -> None:
    lists = "rows", "secrets", "content_types", "locations", "omitted_headers", "kept_headers"
    check(classes, "sealing.json", *lists)


def test_owner_is_the_principal_of_postgresql(classes: Path) -> None:
    check(classes, "keys.json", "users")
