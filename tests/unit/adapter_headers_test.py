"""The adapters compile in programs that are unlike our own test programs."""

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
WITH_HTTPLIB = """\
#include <idempotency/adapters/at_most_once_httplib.hpp>
#include <idempotency/adapters/httplib.hpp>
static_assert(!std::is_copy_constructible_v<httplib::Response>);
"""
# Debian does not have that version yet, so a copy of the installed header gets its changes.
CHANGES_OF_HTTPLIB_0_73 = {
    "(const Response &) = default;": "(const Response &) = delete;",
    "ContentProvider content_provider_;": "struct { ContentProvider provider; } owned_provider_;",
}


def pkg_config(option: str) -> str:
    return subprocess.check_output(["pkg-config", option, "cpp-httplib"], text=True).strip()


def check_syntax(program: str, *flags: str) -> None:
    command = [os.getenv("CXX", "c++"), "-std=c++20", "-fsyntax-only", "-Iclient/include", *flags]
    subprocess.run([*command, "-xc++", "-"], input=program, text=True, cwd=ROOT, check=True)


@pytest.mark.parametrize("header", ["beast.hpp", "at_most_once_beast.hpp"])
def test_beast_adapter_can_be_the_first_header(header: str) -> None:
    check_syntax(f"#include <idempotency/adapters/{header}>")


def test_httplib_response_need_not_be_copyable(tmp_path: Path) -> None:
    header = Path(pkg_config("--variable=includedir"), "httplib.h").read_text()
    for old, new in CHANGES_OF_HTTPLIB_0_73.items():
        header = header.replace(old, new)
    (tmp_path / "httplib.h").write_text(header)
    check_syntax(WITH_HTTPLIB, "-isystem", str(tmp_path), *pkg_config("--cflags").split())
