# How Sphinx makes the site of the pages.
# Read by sphinx-build, called by docs/site/build.sh from a folder that holds README, pages and the Doxygen output.
import os
import pathlib
import re

from pygments.lexers.sql import PsqlRegexLexer

project = "pg_idempotency"
copyright = "the pg_idempotency authors"
html_title = project
html_theme = "furo"
html_show_copyright = False
html_show_sphinx = False
html_copy_source = False
html_static_path = ["site.css"]
html_css_files = ["site.css"]

root_doc = "index"
include_patterns = ["index.md", "CONTRIBUTING.md", "docs/**.md", "reference/**.md", "client/README.md", "client/docs/*.md", "client/*/README.md", "migrations/README.md", "migrations/*/README.md", "tests/bench/README.md"]
exclude_patterns = ["docs/site/**"]
extensions = ["myst_parser", "breathe"]
myst_heading_anchors = 3
smartquotes = False  # a double hyphen stays one
highlight_language = "none"
# The styles that the theme chooses have colours with a contrast of only 3.
pygments_style = "default"
pygments_dark_style = "github-dark"

breathe_projects = {"cpp": os.environ["DOXYGEN_OUTPUT"] + "/xml"}
breathe_default_project = "cpp"
breathe_domain_by_extension = {"hpp": "cpp"}


# Links that lead to the sources: one to a public header leads to its page here, one to a folder is of no use in the site and becomes text.
def source_links(app, page, source):
    folder = os.path.join(app.srcdir, os.path.dirname(page))

    def replaced(match):
        target = os.path.normpath(os.path.join(folder, match[2]))
        header = "cpp" if target.endswith("client/include/idempotency") else os.path.splitext(os.path.basename(target))[0]
        reference = os.path.join(app.srcdir, "reference", header + ".md")
        if re.search(r"client/include/", target) and os.path.exists(reference):
            return f"[{match[1]}]({os.path.relpath(reference, folder)})"
        return f"`{match[1].strip('`')}`" if os.path.isdir(target) else match[0]

    source[0] = re.sub(r"(?<!!)\[([^\[\]]+)\]\(([^)#:\s]+)\)", replaced, source[0])

    # MyST knows only the anchors of headings, so a link to an <a id> is written as HTML.
    def to_anchor(match):
        target = pathlib.Path(folder, match[2] + ".md")
        is_explicit = target.is_file() and f'<a id="{match[3]}">' in target.read_text(encoding="utf-8")
        return f'<a href="{match[2]}.html#{match[3]}">{match[1]}</a>' if is_explicit else match[0]

    source[0] = re.sub(r"\[([^\[\]]+)\]\(([^)#:\s]+)\.md#([\w-]+)\)", to_anchor, source[0])
    # The README of a package cannot link to the manual, because npm and PyPI show it alone. The site can.
    if page.startswith("client/"):
        source[0] = re.sub(r"(?<!\[)`((?:client/)?docs/[\w/-]+\.md)`", r"[\1](../../\1)", source[0])


# Debian 12 ships the script of the theme unbundled. Its import fails in a plain script, and a module does not load from file://.
# The imported file defines the same name as a global, so it can take the place of the import. A bundled script stays as it is.
def bundle_theme_script(app, error):
    if error:
        return
    script = pathlib.Path(app.outdir, "_static/scripts/furo.js")
    bundled = re.sub(r'(?m)^import Gumshoe from "(.+)";$', lambda match: (script.parent / match[1]).read_text(encoding="utf-8"), script.read_text(encoding="utf-8"))
    script.write_text(bundled, encoding="utf-8")


def setup(app):
    app.add_lexer("sql", PsqlRegexLexer)  # it also knows the commands of psql
    app.connect("source-read", source_links)
    app.connect("build-finished", bundle_theme_script)
    # The search fetches each result for its excerpt, which a browser refuses from file://.
    app.add_js_file(None, body='if (location.protocol === "file:") DOCUMENTATION_OPTIONS.SHOW_SEARCH_SUMMARY = false;')
