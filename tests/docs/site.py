#!/usr/bin/env python3
"""Builds the site of the documentation and checks it: no warning, every link leads somewhere, nothing comes from elsewhere, all that is public is there.
Prints a line per rule. Called by make docs and tests/run.sh."""
import html.parser
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.parse

os.chdir(pathlib.Path(__file__).resolve().parents[2])
BUILD = pathlib.Path(os.environ.get("BUILD", "build"), "docs")
failed = False


def result(name, findings):
    global failed
    failed = failed or bool(findings)
    print(f"not ok {name}\n" + "\n".join(findings) if findings else f"ok {name}", flush=True)


class Page(html.parser.HTMLParser):
    """What a page links to, what it loads, the places in it, and its text."""

    def __init__(self, file):
        super().__init__()
        self.links, self.loads, self.places, self.text, self.hidden = [], [], set(), "", False
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag, attributes):
        values = dict(attributes)
        self.hidden = tag in ("script", "style")
        self.places |= {values[name] for name in ("id", "name") if values.get(name)}
        if tag == "a" and values.get("href"):
            self.links.append(values["href"])
        elif tag == "link" and values.get("rel") not in ("index", "search", "next", "prev"):
            self.loads.append(values.get("href", ""))
        elif values.get("src"):
            self.loads.append(values["src"])

    def handle_data(self, data):
        if not self.hidden:
            self.text += data

    def handle_endtag(self, tag):
        self.hidden = False


def pages_of(folder):
    return {file.resolve(): Page(file) for file in folder.rglob("*.html") if "_downloads" not in file.parts}


def broken_links(pages):
    findings = []
    for file, page in pages.items():
        for link in page.links + page.loads:
            url = urllib.parse.urlsplit(link)
            if url.scheme or url.netloc:
                continue
            target = (file.parent / urllib.parse.unquote(url.path)).resolve() if url.path else file
            if not target.is_file() or (url.fragment and target in pages and urllib.parse.unquote(url.fragment) not in pages[target].places):
                findings.append(f"{file.name}: {link}")
    return findings


def loaded_from_elsewhere(folder, pages):
    findings = [f"{file.name}: {url}" for file, page in pages.items() for url in page.loads if re.match(r"(https?:)?//", url)]
    for file in folder.rglob("*.css"):
        findings += [f"{file.name}: {url}" for url in re.findall(r"(?:url\(|@import)\s*[\"']?((?:https?:)?//[^\"')]+)", file.read_text(encoding="utf-8"))]
    return findings


def missing(names, page):
    text = pages[(BUILD / "html" / page).resolve()].text
    assert names, f"nothing to look for in {page}"
    return [f"{page}: {name}" for name in sorted(names) if not re.search(rf"\b{re.escape(name)}\b", text)]


def names_in(pattern, *files):
    return {name for file in files for name in re.findall(pattern, pathlib.Path(file).read_text(encoding="utf-8"))}


def broken_link_is_seen():
    with tempfile.TemporaryDirectory() as work:
        pathlib.Path(work, "a.html").write_text('<p id="here"><a href="#here">1</a><a href="#gone">2</a><a href="b.html">3</a><img src="http://example.com/i.png">')
        found = pages_of(pathlib.Path(work))
        return [] if broken_links(found) == ["a.html: #gone", "a.html: b.html"] and loaded_from_elsewhere(pathlib.Path(work), found) else ["not found"]


build = subprocess.run(["docs/site/build.sh", BUILD], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
result("the_site_builds_without_a_warning", [build.stdout] if build.returncode or build.stdout else [])
pages = pages_of(BUILD / "html")
result("every_link_leads_somewhere", broken_links(pages))
result("nothing_is_loaded_from_elsewhere", loaded_from_elsewhere(BUILD / "html", pages))
result("no_dash_but_the_hyphen", [f"{file.name}: {line}" for file, page in pages.items() for line in page.text.split("\n") if re.search("[\u2010-\u2015]", line)])
headers = [*pathlib.Path("client/include/idempotency").glob("*.h*"), *pathlib.Path("client/include/idempotency/adapters").glob("*.hpp")]
result("every_public_header_has_a_page", missing({header.name for header in headers}, "reference/cpp.html"))
result("every_public_class_is_there", [name for header in headers if header.suffix == ".hpp" for name in missing(
    names_in(r"(?m)^(?:class|struct|enum class) (?:IDEMPOTENCY_EXPORT )?(\w+)[^;]*$", header) or names_in(r"(?m)^#define (\w+)", header)
    or names_in(r"(?m)^\[\[nodiscard\]\] \S+ (\w+)\(", header),
    f"reference/{header.stem}.html")])
result("every_setting_is_there", missing(names_in(r'"(idempotency\.[a-z_]+)"', "extension/settings.cpp"), "docs/configuration.html"))
result("every_sqlstate_is_there", missing(names_in(r'"(IK\d{3})"', "client/include/idempotency/core/sqlstate.hpp"), "docs/errors.html"))
result("a_broken_link_is_seen", broken_link_is_seen())
with tempfile.TemporaryDirectory() as work:
    subprocess.run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", work, "puppeteer-core"], check=True)
    shutil.copy("tests/docs/site.mjs", work)
    failed = subprocess.run(["node", f"{work}/site.mjs", BUILD.resolve() / "html"]).returncode != 0 or failed
sys.exit(failed)
