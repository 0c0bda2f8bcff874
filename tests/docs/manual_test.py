"""No example of the manual escapes its test through a label that is missing or used twice."""

import re

import manual


def test_each_label_names_one_example() -> None:
    text = "".join(page.read_text() for page in manual.pages())
    written = re.findall(f"{manual.LABEL}(?!`)", text)  # a page may quote a label as code
    found = {part.label for page in manual.pages() for part in manual.parts(page) if part.label}
    assert sorted(written) == sorted(found)


def test_each_block_of_a_package_has_a_label() -> None:
    """examples.sh does not paste these pages, so a block without a label would never run."""
    parts = [part for page in manual.ROOT.glob("client/*/README.md") for part in manual.parts(page)]
    assert {part.kind for part in parts if not part.label} == {"heading", "sentence"}
