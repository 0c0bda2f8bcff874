"""Keeps the paths in the contributors' pages true, and the map of the source complete."""

import re
import subprocess

import manual
import pytest

FILES = subprocess.check_output([manual.ROOT / "tests/support/files.sh"], text=True).splitlines()
PATH = r"(?:client|docs|extension|migrations|sql|tests)/[\w./-]*"


def paths_in(page: str) -> set[str]:
    return {code for code in manual.sentences(page) if re.fullmatch(PATH, code)}


@pytest.mark.parametrize("page", ["docs/architecture.md", "CONTRIBUTING.md", "tests/README.md"])
def test_each_path_exists(page: str) -> None:
    assert [path for path in paths_in(page) if not (manual.ROOT / path).exists()] == []


def test_each_folder_of_the_extension_and_the_sql_is_named() -> None:
    folders = {found[0] for file in FILES if (found := re.match(r"(extension|sql)/\w+/", file))}
    assert folders - paths_in("docs/architecture.md") == set()


def test_each_sql_file_begins_with_its_description() -> None:
    """The page lists no single files. tests/static/lint.sh has this rule for C++."""
    files = [file for file in FILES if re.fullmatch(r"sql/.*\.sql", file)]
    assert [file for file in files if not (manual.ROOT / file).read_text().startswith("--")] == []
