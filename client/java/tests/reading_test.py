"""What the package reads of a request, a response and a reply, and when. It needs no database."""

import subprocess
from pathlib import Path

import pytest
from java_services import BUILD, JAVA, JAVAC, ROOT


@pytest.fixture(name="classes", scope="module")
def compiled_checks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("checks")
    source = ROOT / "client/java/tests/CheckReading.java"
    subprocess.run([*JAVAC, "-d", folder, "-cp", f"{BUILD}/*", source], check=True)
    return folder


def check(classes: Path, name: str) -> None:
    command = [*JAVA, "-cp", f"{classes}:{BUILD}/*", "pgidempotency.CheckReading", name]
    subprocess.run(command, check=True)


def test_reply_keeps_its_headers_if_a_name_is_repeated(classes: Path) -> None:
    check(classes, "duplicate")


def test_only_the_outermost_object_of_valid_json_has_the_resource_id(classes: Path) -> None:
    check(classes, "id")


def test_older_fingerprint_is_computed_only_after_a_mismatch(classes: Path) -> None:
    check(classes, "older")


def test_long_boundary_is_found_in_linear_time(classes: Path) -> None:
    check(classes, "boundary")


def test_close_gets_the_size_of_a_body_before_it_was_sealed(classes: Path) -> None:
    check(classes, "size")
