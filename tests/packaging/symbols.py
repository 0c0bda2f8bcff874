#!/usr/bin/env python3
"""Prints each symbol of a library that is exported but not public, or public but not exported.

Usage: symbols.py STATIC-LIBRARY FOLDER-OF-INSTALLED-HEADERS
"""

import re
import subprocess
import sys
from pathlib import Path

# A line of readelf for a symbol that the library defines, and that is not inline.
SYMBOL = re.compile(r" GLOBAL +(DEFAULT|HIDDEN) +\d+ (.*)")
NAMESPACES = re.compile(r"idempotency::(?:[a-z_]+::)*")
CLASS = re.compile(r"^ *(?:class|struct) (?:IDEMPOTENCY_EXPORT )?(\w+)[^;\n]*\{", re.MULTILINE)
FUNCTION = re.compile(r"^(?=[a-zA-Z\[])[^(\n]*?(\w+)\(", re.MULTILINE)


def public_names(headers: Path) -> set[str]:
    """The classes and free functions that a program can name."""
    files = [file for file in headers.rglob("*.hpp") if "adapters" not in file.parts]
    text = "\n".join(file.read_text() for file in files)
    return {*CLASS.findall(text), *FUNCTION.findall(text)}


def is_public(symbol: str, names: set[str]) -> bool:
    namespaces = NAMESPACES.match(symbol)
    if namespaces is None:
        return False
    *classes, function = re.split(r"[(\[]", symbol[namespaces.end() :])[0].split("::")
    return set(classes or [function]) <= names


def main(library: str, headers: str) -> None:
    names = public_names(Path(headers))
    table = subprocess.check_output(
        ["readelf", "--syms", "--wide", "--demangle", library], text=True
    )
    symbols = SYMBOL.findall(table)
    if not symbols:
        sys.exit(f"{library} has no symbols")
    for visibility, symbol in symbols:
        if is_public(symbol, names) != (visibility == "DEFAULT"):
            print(visibility, symbol)


if __name__ == "__main__":
    main(*sys.argv[1:])
