"""The part of WSGI that Django and Flask share."""

from __future__ import annotations

from typing import Any, Mapping


def path_of(environ: Mapping[str, Any], path: str) -> str:
    """The path as the client sent it, if the server tells. Else the one that the framework made."""
    return str(environ.get("RAW_URI") or environ.get("REQUEST_URI") or path).partition("?")[0]


def bytes_of(path: str) -> bytes:
    """WSGI has the bytes of a path as Latin-1. Some test clients do not."""
    return path.encode("latin-1" if max(path, default="") <= "\xff" else "utf-8")
