"""The compiler refuses an adapter that would keep a reference to a temporary."""

import os
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PREAMBLE = """\
#include <idempotency/adapters/at_most_once_httplib.hpp>
#include <idempotency/adapters/beast.hpp>
#include <idempotency/adapters/httplib.hpp>
#include <idempotency/adapters/libpqxx_httplib.hpp>
using namespace idempotency;
using libpqxx::Database;
template <typename T> T temporary();
template <typename T> T& variable();
void handler(const httplib::Request&, httplib::Response&);
"""
KEEPERS = [
    ("Stage", "HttplibAdapter({}, nullptr)"),
    ("Stage", "BeastAdapter({}, nullptr)"),
    ("AtMostOnce", "protect({}, Operation(), nullptr, handler)"),
    ("Database", "libpqxx::HttplibRoutes({}, nullptr)"),
]


def calls_with(*arguments: str) -> list[str]:
    return [call.format(argument.format(kept)) for kept, call in KEEPERS for argument in arguments]


WRONG = calls_with("temporary<{}>()", "temporary<const {}>()")
RIGHT = calls_with("variable<{}>()", "variable<const {}>()", "std::cref(variable<{}>())")


@pytest.fixture(scope="module")
def errors() -> dict[str, str]:
    """Compiles all calls at once, because the headers take long to read."""
    calls = WRONG + RIGHT
    source = PREAMBLE + "void use() {\n#line 1\n" + "".join(f"(void){c};\n" for c in calls) + "}"
    packages = ["pkg-config", "--cflags", "libpqxx", "libpq", "cpp-httplib"]
    flags = subprocess.check_output(packages, text=True).split()
    flags += ["-isystem", "client/include"]
    command = [os.getenv("CXX", "c++"), "-std=c++23", "-fsyntax-only", *flags, "-xc++", "-"]
    english = os.environ | {"LC_ALL": "C"}
    compiler = subprocess.run(
        command, input=source, capture_output=True, text=True, cwd=ROOT, env=english
    )
    found = re.findall(r"^<stdin>:(\d+):\d+: error: (.*)", compiler.stderr, re.M)
    return {calls[int(line) - 1]: text for line, text in found}


@pytest.mark.parametrize("call", WRONG)
def test_temporary_does_not_compile(errors: dict[str, str], call: str) -> None:
    assert "deleted" in errors[call]


@pytest.mark.parametrize("call", RIGHT)
def test_variable_compiles(errors: dict[str, str], call: str) -> None:
    assert call not in errors
