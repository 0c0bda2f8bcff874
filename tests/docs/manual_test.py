"""Tests the labels of the manual, and their reader tests/support/manual.py."""
import re
from pathlib import Path

import manual
import pytest


@pytest.fixture
def page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A page in a manual that is otherwise empty."""
    monkeypatch.setattr(manual, "ROOT", tmp_path)
    return tmp_path / "README.md"


def test_a_link_to_the_search_path_stands_for_its_statement(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("Set the [search path](../docs/setup.md#search-path).\n")
    manual.split(page, tmp_path / "parts")
    written = [file.read_text() for file in (tmp_path / "parts").glob("*.sentence")]
    assert written == ["SET search_path = idempotency;\n"]


def test_each_label_names_one_example() -> None:
    text = "".join(page.read_text() for page in manual.pages())
    written = re.findall(f"{manual.LABEL}(?!`)", text)  # a page may quote a label as code
    found = {part.label for page in manual.pages() for part in manual.parts(page) if part.label}
    assert sorted(written) == sorted(found)


def test_each_block_of_a_package_has_a_label() -> None:
    """examples.sh does not paste these pages, so a block without a label would never run."""
    parts = [part for page in manual.ROOT.glob("client/*/README.md") for part in manual.parts(page)]
    assert {part.kind for part in parts if not part.label} == {"heading", "sentence"}


def test_code_and_comments_in_a_sentence_can_span_lines(page: Path) -> None:
    page.write_text("- Run `SELECT\n  1`<!--\n  example: one --> once.<!-- refusal:\n  twice -->\n")
    assert (manual.example("one"), manual.refusals()) == ("SELECT 1", {"twice"})


def test_block_in_a_list_loses_only_the_indentation_of_the_list(page: Path) -> None:
    page.write_text("- Run:\n\n  <!-- example: one -->\n  ```sh\n  # `a`\n\n    b\n  ```\n")
    assert manual.parts(page) == [manual.Part(4, "sh", "# `a`\n\n  b\n", "one")]


@pytest.mark.parametrize("count", [0, 2])
def test_missing_or_repeated_label_is_an_error(page: Path, count: int) -> None:
    page.write_text("`a`<!-- example: one -->\n" * count)
    with pytest.raises(LookupError, match=f"{count} examples"):
        manual.example("one")
