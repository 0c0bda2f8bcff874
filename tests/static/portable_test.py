"""The scripts behind make demo, make test, make install and migrate use only what macOS has too.

That is bash 3.2, make 3.81 and the BSD tools, and else a program from environment.yml. A line that
only Linux reaches says so with a test of OSTYPE, or is in LINUX_ONLY.
"""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]

# The options that GNU's version of a program shares with that of macOS.
SHARED_OPTIONS = {
    "awk": "Ffv",
    "basename": "",
    "cat": "",
    "chmod": "R",
    "chown": "hR",
    "cksum": "",
    "cmp": "s",
    "cp": "LRr",
    "cut": "cdf",
    "date": "u",
    "diff": "ru",
    "dirname": "",
    "env": "i",
    "find": None,  # its words are not options
    "getconf": "",
    "grep": "ABaEeFimnoqsvxc",
    "head": "n",
    "id": "gnu",
    "ln": "fns",
    "ls": "A",
    "mkdir": "p",
    "mkfifo": "",
    "mktemp": "d",
    "mv": "f",
    "od": "AnNtx",
    "paste": "ds",
    "ps": "op",
    "readlink": "f",
    "rm": "fr",
    "sed": "Een",
    "seq": "",
    "shasum": "a",
    "sleep": "",
    "sort": "ksu",
    "tail": "n",
    "tar": "Cfox",
    "tee": "",
    "touch": "",
    "tr": "ds",
    "uname": "s",
    "wc": "l",
    "xargs": "nP",
}
SHARED_LONG_OPTIONS = {"--", "--strip-components"}
FROM_ENVIRONMENT = {
    "cmake",
    "ctest",
    "curl",
    "make",
    "pg_config",
    "pkg-config",
    "psql",
    "python3",
    "timeout",
}
# The scripts go on without these programs, or call them only for the suites of make check.
OPTIONAL = set(
    "bash gem git idempotency-doctor node npm nproc pg_lsclusters setsid sh sha256sum sudo".split()
)
# apt-get and dpkg are called only where they exist, and setpriv only by root.
LINUX_ONLY = {"apt-cache", "apt-get", "dpkg", "dpkg-deb", "dpkg-query", "setpriv", "systemctl"}
BASH_3 = set(
    """. : [ break cd command continue echo eval exec exit false jobs kill printf pwd read return
    set shift shopt test trap true umask unset wait""".split()
)

NEWER_SYNTAX = {
    "an array of bash 4": r"\b(declare|local) -\w*[Agn]|\w\[-\d+\]\}",
    "an expansion of bash 4": r"\$\{[\w@]+(\[[^]]*\])?(\^|,|@[A-Za-z]\})|\$\{\w+:\d*:-\d",
    "a variable of bash 4": r"\$\{?(BASHPID|EPOCHSECONDS|EPOCHREALTIME|SRANDOM)\b",
    "an operator of bash 4": r" \|& |&>>|;;&|;&$|\[\[? -v |\bexec \{\w+\}|\{\d+\.\.\d+\.\.\d+\}",
    "an option of bash 4": r"\bwait -n|\bread -\w*[Ni]|\b(globstar|lastpipe|inherit_errexit)\b",
    "printf -v, which in bash 3.2 unsets its variable if the text is empty": (
        r"^(?:(?! # ).)*\bprintf -v"
    ),
    "an empty alternative, which macOS refuses": (
        r"""\b(grep|sed) (-\w+ )*-\w*E\w* (-?\w+ )*(?P<quote>['"])"""
        r"(\||((?!(?P=quote)).)*(?<!\\)(\(\||\|[|)]|\|(?P=quote)))"
    ),
    "a format of GNU's date": r"\bdate .*%\d?N",
    "a count of GNU's head": r"\bhead -n ?-",
    "an expression of GNU's sed": r"\bsed .*('0,/|\\[sSwWbUL+?][/ ]|/I[gp]?')",
    "an action of GNU's find": r"\bfind .* -(printf|regextype|xtype)\b",
    "standard input for BSD's paste": r"\bpaste(?![^|)]* -[ )\"\n])",
    "/proc, unless grep -s expects it to be missing": r"^(?!.*grep -qs).*/proc/",
}
NEWER_MAKE = (
    r"\$\((file|let|intcmp|guile) |^[\w-]+ *(!=|::=)|^\.(ONESHELL|SHELLFLAGS|RECIPEPREFIX)|&:"
)


def walk(node: Any) -> Iterator[dict[str, Any]]:
    """Yields the nodes of shfmt's syntax tree, without the branches that only Linux takes."""
    if isinstance(node, list):
        for item in node:
            yield from walk(item)
    elif isinstance(node, dict):
        if node.get("Type") == "IfClause" and '"linux*"' in json.dumps(node["Cond"]):
            yield from walk(node.get("Else"))
            return
        yield node
        yield from walk(list(node.values()))


def parse(script: str) -> list[dict[str, Any]]:
    tree = subprocess.check_output(["shfmt", "-ln=bash", "--to-json"], input=script, text=True)
    return list(walk(json.loads(tree)))


def functions_of(script: str) -> set[str]:
    return {node["Name"]["Value"] for node in parse(script) if node.get("Type") == "FuncDecl"}


def faults_of_call(words: list[str], functions: set[str]) -> Iterator[str]:
    """A word that is not plain text is empty here."""
    known = {*functions, *BASH_3, *SHARED_OPTIONS, *FROM_ENVIRONMENT, *OPTIONAL, *LINUX_ONLY}
    if words[0] and "/" not in words[0] and words[0] not in known:
        yield f"the program {words[0]}"
    # A program can also be an argument, as in: test_that NAME diff A B
    program = None
    for word in words:
        if word in known:
            program = word
        elif word.startswith("-") and SHARED_OPTIONS.get(program or "") is not None:
            letters = set(re.sub(r"\d", "", word[1:]))
            is_shared = letters <= set(SHARED_OPTIONS[program or ""] or "")
            if not is_shared and word.partition("=")[0] not in SHARED_LONG_OPTIONS:
                yield f"the option {word} of {program}"
        elif not word and program in ("env", "xargs"):
            program = None  # the command that they start is in a variable


def faults_of(script: str, functions: set[str]) -> list[str]:
    faults = []
    for node in parse(script):
        if node.get("Type") == "CallExpr" and node.get("Args"):
            words = [word["Parts"][0].get("Value", "") for word in node["Args"]]
            faults += [
                f"line {node['Pos']['Line']}: {fault}" for fault in faults_of_call(words, functions)
            ]
    lines = script.splitlines(keepends=True)
    for number, line in enumerate(lines, 1):
        if line.lstrip().startswith("#") or "$OSTYPE == linux*" in lines[number - 2]:
            continue
        faults += [
            f"line {number}: {name}"
            for name, pattern in NEWER_SYNTAX.items()
            if re.search(pattern, line)
        ]
    return faults


def scripts_of_make_test() -> list[str]:
    return sorted(set(re.findall(r"\S+\.sh", (ROOT / "tests/suites/quick.cmake").read_text())))


SCRIPTS = [
    "client/examples/demo.sh",
    "client/examples/orders/story.sh",
    "migrations/migrate",
    *(f"migrations/{path.name}" for path in sorted(ROOT.glob("migrations/*.sh"))),
    "sql/script.sh",
    "tests/support/release.sh",
    "tests/suites/supervise.sh",
    *(f"tests/support/{name}.sh" for name in "cluster how_to_install lib missing packages".split()),
    *scripts_of_make_test(),
]


@pytest.fixture(scope="module")
def functions() -> set[str]:
    """Of all scripts, because they source each other."""
    return set().union(*(functions_of((ROOT / name).read_text()) for name in SCRIPTS))


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_is_portable(name: str, functions: set[str]) -> None:
    assert faults_of((ROOT / name).read_text(), functions) == []


@pytest.mark.parametrize("name", SCRIPTS)
def test_what_a_script_sources_is_checked_too(name: str) -> None:
    sourced = re.findall(r"^\. .*/([\w.]+)\"?$", (ROOT / name).read_text(), re.M)
    assert set(sourced) <= {Path(script).name for script in SCRIPTS}


@pytest.mark.parametrize("name", ["Makefile", "extension/Makefile"])
def test_makefile_needs_only_make_3_81(name: str) -> None:
    assert re.findall(NEWER_MAKE, (ROOT / name).read_text(), re.M) == []


@pytest.mark.parametrize("goal", ["demo", "test", "install"])
def test_recipes_are_portable(goal: str, tmp_path: Path) -> None:
    variables = ["JOBS=1", f"BUILD={tmp_path}"]
    command = ["make", "--silent", "--dry-run", "--always-make", *variables, goal]
    environment = {**os.environ, "MAKEFLAGS": ""}
    recipes = subprocess.check_output(command, cwd=ROOT, env=environment, text=True)
    # PGXS calls the compilers that have built the server, such as x86_64-linux-gnu-gcc.
    compilers = set(re.findall(r"^(?:[\w-]+-)?g(?:cc|\+\+)(?= )", recipes, re.M))
    assert "cmake --build" in recipes
    assert faults_of(recipes, compilers) == []


@pytest.mark.parametrize(
    "line",
    [
        "mapfile -t lines <file",
        "declare -A commits",
        "echo ${name,,}",
        "wait -n",
        "printf -v schema %b ''",
        "grep -qvxE 'extension|' file",
        "grep -qvxE '|extension' file",
        'grep -E "a||b" file',
        "sed -n -E 's/(a|)b//p' file",
        "grep -E -m 1 '(|a)b' file",
        "nohup server &",
        "realpath -m build",
        "sed -i s/a/b/ file",
        "sed '0,/a/d' file",
        "grep --max-count=1 a file",
        "echo | xargs -r rm",
        "env --chdir=/ ls",
        "head -n -300 file",
        "date +%s%3N",
        "cut -f 1 file | paste -s -d ' '",
        "cat /proc/self/status",
        "find . -printf %p",
        'if [[ $OSTYPE == linux* ]]; then :; else tac "$file"; fi',
    ],
)
def test_a_planted_fault_is_found(line: str) -> None:
    assert faults_of(f"true\ntrue\n{line}\ntrue\n", set())


def test_a_planted_fault_in_a_makefile_is_found() -> None:
    assert re.search(NEWER_MAKE, "version = $(file </etc/debian_version)")
