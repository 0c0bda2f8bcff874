"""Each page and heading that a link, an error, a hint or a comment names exists."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import manual

FILES = subprocess.check_output([manual.ROOT / "tests/support/files.sh"], text=True).splitlines()
# These name the pages of the last release, or made-up ones.
ABOUT_OTHER_PAGES = ("tests/docs/last_release.sh", "tests/docs/links_test.py")
# A name behind a colon or a slash is in another commit, or in a folder that a test has made.
PAGE_NAME = r"(?<![\w:/-])(?:docs|client|migrations|tests)/[\w/-]+\.md(?:#[\w-]+)?"
MANUAL_PAGE_SECTION = r"man ([\w-]+), section ([A-Z ]*[A-Z])"


def anchors(page: Path) -> set[str]:
    headings = [part.text for part in manual.parts(page) if part.kind == "heading"]
    return {re.sub(r"[^\w -]", "", text).strip().lower().replace(" ", "-") for text in headings}


def exists(address: str) -> bool:
    path, _, anchor = address.partition("#")
    page = manual.ROOT / path
    return page.exists() and (not anchor or anchor in anchors(page))


def found_in_files(pattern: str) -> Iterator[tuple[str, re.Match[str]]]:
    for file in set(FILES) - set(ABOUT_OTHER_PAGES):
        text = (manual.ROOT / file).read_text(errors="replace")
        yield from ((file, found) for found in re.finditer(pattern, text))


def address_of(page: str, link: str) -> str:
    return page + link if link.startswith("#") else os.path.join(os.path.dirname(page), link)


def test_missing_page_or_heading_is_noticed() -> None:
    assert exists("docs/install.md#managed-server")
    assert not exists("docs/install.md#nonsense")
    assert not exists("docs/nonsense.md")


def test_each_link_leads_somewhere() -> None:
    pages = [file for file in FILES if file.endswith(".md")]
    links = [(page, link) for page in pages for link in manual.links(page) if "://" not in link]
    assert [(page, link) for page, link in links if not exists(address_of(page, link))] == []


def test_each_page_that_a_file_names_exists() -> None:
    named = [(file, found[0]) for file, found in found_in_files(PAGE_NAME)]
    assert named
    assert sorted((file, address) for file, address in named if not exists(address)) == []


def test_each_named_section_of_a_manual_page_exists() -> None:
    named = {found.groups() for _, found in found_in_files(MANUAL_PAGE_SECTION)}
    assert named
    for program, section in named:
        assert f"\n.SH {section}\n" in (manual.ROOT / f"client/tools/{program}.1").read_text()


def test_readmes_of_packages_stand_alone() -> None:
    """People read them on npm and PyPI, which have no other files."""
    pages = manual.ROOT.glob("client/*/README.md")
    assert [link for page in pages for link in manual.links(page) if link.startswith("../")] == []
