"""Keeps the paths in docs/architecture.md true, and its map complete."""

import os
import re
import subprocess
from collections.abc import Iterator

import manual

PAGE = (manual.ROOT / "docs/architecture.md").read_text()
FILES = subprocess.check_output([manual.ROOT / "tests/support/files.sh"], text=True).splitlines()
SUBJECT = "|".join(
    [
        r"extension/((http|json|keys)/)?\w+\.cpp",
        r"sql/((extension|portable|requests|operations)/)?\w+\.sql",
        r"client/tools/doctor/\w+_checks\.cpp",
    ]
)


def paths_in(text: str) -> list[str]:
    return [code for code in re.findall(r"`([^`]+)`", text) if re.search(r"/|\.\w+$", code)]


def cells_of(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip("|").split("|")]


def named_paths(page: str) -> Iterator[str]:
    """A column's folder is in its heading, or else in the paragraph "Paths begin in"."""
    libraries = paths_in(page.partition("Paths begin in")[2].partition("\n\n")[0])
    for block in page.split("\n\n"):
        if not block.startswith("|"):
            yield from paths_in(block)
            continue
        headings, _, *rows = map(cells_of, block.splitlines())
        folders = ["".join(paths_in(heading)) for heading in headings]
        if headings[1] == "C++":
            folders = ["", *libraries]
        for row in rows:
            for folder, cell in zip(folders, row, strict=True):
                yield from (folder + path for path in paths_in(cell))


def missing_paths(page: str) -> list[str]:
    return [path for path in named_paths(page) if not (manual.ROOT / path).exists()]


def unnamed_subjects(page: str) -> list[str]:
    named = {os.path.normpath(path) for path in named_paths(page)}
    return [file for file in FILES if re.fullmatch(SUBJECT, file) and file not in named]


def test_each_path_exists() -> None:
    assert missing_paths(PAGE) == []


def test_each_subject_is_named() -> None:
    assert unnamed_subjects(PAGE) == []
