#!/usr/bin/env python3
"""Reads the pages of the manual, so that no test depends on their wording or their layout.

A label is unique in the whole manual, so an example can move to another page. It stands on the line
above a block or a table, or directly behind code in a sentence:

    <!-- example: django-settings -->
    Run `manage.py migrate`<!-- example: django-migrate --> first.

In a manual page, the label is the comment `.\\" example: LABEL` on the line above .EX.

The id of a refusal stands behind the words that describe it, in one of the REFERENCES:

    - It sends COMMIT as SQL.<!-- refusal: python-commit-as-sql -->

Leave no space before a comment in a sentence. It could then begin a line, which ends the paragraph.

Tests in Python import this module. The others run one of these commands:

    manual.py example LABEL                the code with this label
    manual.py rows LABEL                   the rows of a table, with tabs between the cells
    manual.py refusals                     the ids of all refusals
    manual.py sentences PAGE...            each piece of code in a sentence
    manual.py split PAGE FOLDER            writes each part of the page to a file
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Iterator, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PAGES = ("*.md", "docs/*.md", "client/*/*.md")
MANUAL_PAGES = "client/tools/*.1"
REFERENCES = (
    "client/node/src/index.d.ts",
    "client/python/pg_idempotency/__init__.py",
    "client/ruby/lib/pg_idempotency/base/limits.rb",
)
LABEL = r"<!--\s+example:\s+(?P<label>[a-z0-9-]+)\s+-->"
REFUSAL = r"<!--\s+refusal:\s+([a-z0-9-]+)\s+-->"
BLOCK = rf"(?m)^(?: *{LABEL}\n+)?(?P<indent> *)```(?P<language>\S*)\n(?P<code>(?:.*\n)*?) *```$"
TABLE = rf"(?m)^{LABEL}\n+(?P<rows>(?:\|.*\n)+)"
BLOCK_IN_MANUAL_PAGE = r'(?ms)^\.\\" example: (?P<label>\S+)\n\.EX\n(?P<code>.*?)^\.EE$'
CODE_IN_SENTENCE = rf"`(?P<code>(?:[^`\n]|\n(?!\n))+)`(?:{LABEL})?"
ROLE = r"\b[Aa]s (a superuser|the owner of the database|the installing role|`shop_app`)"


class Part(NamedTuple):
    """A piece of a page: a "heading", "sentence", "table" or "role", or a block in a language."""

    line: int
    kind: str
    text: str
    label: str | None = None
    follows_block: bool = False


def pages() -> list[Path]:
    return sorted(page for pattern in PAGES for page in ROOT.glob(pattern))


def prose(page: str | Path) -> str:
    """The text of a page, with empty lines in place of its blocks."""
    return re.sub(BLOCK, lambda found: "\n" * found[0].count("\n"), _read(page))


def parts(page: str | Path) -> list[Part]:
    """The parts of a page in their order. A relative path begins at the project's folder."""
    found = [*_blocks_in(_read(page)), *_parts_of_prose(prose(page))]
    return sorted(found, key=lambda part: part.line)


def blocks_in_manual_pages() -> Iterator[Part]:
    for page in ROOT.glob(MANUAL_PAGES):
        for found in re.finditer(BLOCK_IN_MANUAL_PAGE, _read(page)):
            yield Part(_line_of(found), "text", found["code"].replace(r"\e", "\\"), found["label"])


def labelled(label: str) -> Part:
    """Raises LookupError unless exactly one part of the manual has this label."""
    candidates = [page for page in pages() if label in re.findall(LABEL, _read(page))]
    found = [part for page in candidates for part in parts(page) if part.label == label]
    found += [part for part in blocks_in_manual_pages() if part.label == label]
    if len(found) != 1:
        raise LookupError(f"the manual has {len(found)} examples with the label {label}")
    return found[0]


def example(label: str) -> str:
    return labelled(label).text


def rows(label: str) -> list[list[str]]:
    """The cells of a table below its header, without backticks."""
    lines = example(label).replace("`", "").splitlines()[2:]
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]


def refusals() -> set[str]:
    return {name for file in REFERENCES for name in re.findall(REFUSAL, _read(file))}


def links(page: str | Path) -> list[str]:
    return re.findall(r"\]\(([^)\s]+)\)", prose(page))


def sentences(page: str | Path) -> list[str]:
    return [part.text for part in parts(page) if part.kind == "sentence"]


def roles(page: str | Path) -> list[Part]:
    """The places where a page says as whom to run its commands."""
    found = re.finditer(ROLE.replace(" ", r"\s+"), prose(page))
    return [Part(_line_of(one), "role", " ".join(one[1].split()).strip("`")) for one in found]


def search_paths(page: str | Path) -> list[Part]:
    """The statement that a reader finds behind each link to the section Search path."""
    found = re.finditer(r"install\.md#search-path\)", prose(page))
    return [Part(_line_of(one), "sentence", example("setup-search-path")) for one in found]


def blocks(page: str | Path, language: str) -> list[str]:
    return [part.text for part in _blocks_in(_read(page)) if part.kind == language]


def split(page: str | Path, folder: Path) -> None:
    """Writes files that are named after the line, the order and the kind, such as 0042_007.sql.

    A text block right below another block is its output, and goes to 0042_007.sql.out.
    """
    folder.mkdir(parents=True, exist_ok=True)
    name = ""
    found = roles(page) + search_paths(page) + parts(page)
    for order, part in enumerate(sorted(found, key=lambda part: part.line)):
        is_output = part.kind == "text" and part.follows_block
        name = f"{name}.out" if is_output else f"{part.line:04}_{order:03}.{part.kind}"
        (folder / name).write_bytes(_as_lines(part.text))


def _read(page: str | Path) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def _line_of(found: re.Match[str], group: str | int = 0) -> int:
    return found.string.count("\n", 0, found.start(group)) + 1


def _blocks_in(text: str) -> Iterator[Part]:
    for found in re.finditer(BLOCK, text):
        yield Part(
            line=_line_of(found, "language"),
            kind=found["language"] or "text",
            text=re.sub(f"(?m)^{found['indent']}", "", found["code"]),
            label=found["label"],
            follows_block=text[: found.start()].rstrip().endswith("```"),
        )


def _parts_of_prose(text: str) -> Iterator[Part]:
    for found in re.finditer(r"(?m)^#+ .*", text):
        yield Part(_line_of(found), "heading", found[0])
    for found in re.finditer(TABLE, text):
        yield Part(_line_of(found, "rows"), "table", found["rows"], found["label"])
    for found in re.finditer(CODE_IN_SENTENCE, text):
        code = re.sub(r"\n *", " ", found["code"])
        yield Part(_line_of(found), "sentence", code, found["label"])


def _as_lines(text: str) -> bytes:
    return (text if text.endswith("\n") or not text else text + "\n").encode()


def _run(command: str = "", *arguments: str) -> str:
    call = (command, len(arguments))
    if call == ("example", 1):
        return example(arguments[0])
    if call == ("rows", 1):
        return "\n".join("\t".join(row) for row in rows(arguments[0]))
    if call == ("refusals", 0):
        return "\n".join(sorted(refusals()))
    if command == "sentences":
        return "\n".join(code for page in arguments for code in sentences(page))
    if call == ("split", 2):
        split(arguments[0], Path(arguments[1]))
        return ""
    sys.exit(__doc__)


if __name__ == "__main__":
    try:
        sys.stdout.buffer.write(_as_lines(_run(*sys.argv[1:])))
    except (LookupError, OSError, ValueError) as error:
        sys.exit(f"manual.py: {error}")
