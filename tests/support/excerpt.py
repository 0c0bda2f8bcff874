#!/usr/bin/env python3
"""Reads an example out of a source file or its comments, so that a test runs what a reader sees.

Tests in Python import this module. The others run this command:

    excerpt.py FILE START
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def excerpt(file: str, start: str) -> str:
    """The paragraph whose first line begins with `start`, without its margin and comment markers.

    A relative path begins at the project's folder. Raises LookupError unless there is exactly one.
    """
    paragraph = rf"(?m)^([-/#* \t]*)({re.escape(start)}.*\n(?:\1.+\n)*)"
    found = re.findall(paragraph, (ROOT / file).read_text(encoding="utf-8"))
    if len(found) != 1:
        raise LookupError(f"{file} has {len(found)} paragraphs that begin with {start}")
    margin, text = found[0]
    return str(text.replace(f"\n{margin}", "\n"))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    try:
        print(excerpt(*sys.argv[1:]), end="")
    except (LookupError, OSError) as error:
        sys.exit(f"excerpt.py: {error}")
