#!/usr/bin/env python3
"""Measures what a key costs, and writes results/times.txt and the tables of docs/benchmarks.md.

Usage: run.py [trial]. A trial is short, and writes both into the build folder. A full
measurement takes about 35 minutes, and needs an otherwise idle machine.

In Express and Django, a factor varies between runs with a standard deviation of roughly 9%. Part of
this variation is specific to a process, such as which functions Node has optimized, so additional
runs help more than additional rounds.

make bench gives the first table nine runs of six rounds, for an estimated standard error of 4%, or
0.1 in a factor of 2.5. Cells that appear only in the second table use three runs, for about 6%.
More runs cannot remove differences between machines or between days, so compare two versions only
within the same run.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import processes
from measuring import Dependencies, Run
from page import write_results
from postgres import ROOT, Server, output_of, running_server
from services import BUILD, build_go_service, go, node_modules
from tables import TABLES, figures_of

# As users run it, except for checkpoints and vacuum, which would come in between, and the WAL
# writer. By default, most asynchronous commits of PostgreSQL 15 wake it, until it has flushed.
# How many do depends on the disk.
SERVER = [
    "fsync=on",
    "autovacuum=off",
    "checkpoint_timeout=1h",
    "max_wal_size=16GB",
    "wal_writer_flush_after=0",
    "max_connections=400",
]
# The newest versions, as a new project gets them.
PYTHON_PACKAGES = [
    *("Django", "psycopg[binary,pool]", "psycopg2-binary", "gunicorn", "cryptography"),
    *("Flask", "fastapi", "SQLAlchemy[asyncio]", "asyncpg", "uvicorn[standard]"),
    *("django-idempotency-key", "redis[hiredis]"),
]
NODE_PACKAGES = ["express-idempotency", "express-idempotency-redis-adapter", "./client/node"]
RUNS = 9
FULL_RUNS = (1, 4, 7)  # the other runs measure only the variants of the first table
CPUS = sorted(os.sched_getaffinity(0))
BEGIN = time.monotonic()


def say(progress: str) -> None:
    print(f"{time.monotonic() - BEGIN:4.0f} s: {progress}", flush=True)


def reserve_huge_pages(stack: contextlib.ExitStack) -> bool:
    """Without them, the sessions of the server have page faults, in each run another number."""
    pages = Path("/proc/sys/vm/nr_hugepages")
    if not os.access(pages, os.W_OK):
        return False
    before = pages.read_text()
    stack.callback(pages.write_text, before)
    pages.write_text(str(int(before) + 100))
    return int(pages.read_text()) == int(before) + 100


def origin(python: str, has_huge_pages: bool) -> str:
    commit = "unknown"  # in a source archive
    if (ROOT / ".git").exists():
        commit = output_of("git", "rev-parse", "--short=7", "HEAD")
        changed = ["--untracked-files=no", "--", ":!*.md", ":!docs"]
        if output_of("git", "status", "--porcelain", *changed):
            commit += " with changes"
    version = output_of(os.environ.get("PG_CONFIG", "pg_config"), "--version").split()[1]
    pages = "with" if has_huge_pages else "without"
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    installed = output_of(python, "-m", "pip", "freeze").replace("==", " ")
    versions = re.findall(r"^(?:Django|psycopg|fastapi|SQLAlchemy) .*", installed, re.MULTILINE)
    versions.append("Node " + output_of("node", "--version").lstrip("v"))
    versions.append("Rails " + output_of("ruby", "-r", "rails/version", "-e", "puts Rails.version"))
    versions.append("Go " + go("env", "GOVERSION").removeprefix("go"))
    return (
        f"Commit {commit}, PostgreSQL {version} {pages} huge pages, "
        f"{len(CPUS)} CPUs ({model[1] if model else os.uname().machine}).\n{', '.join(versions)}."
    )


def set_up_dependencies(work: Path, stack: contextlib.ExitStack) -> Dependencies:
    """Installs the drivers and the peers, and starts Redis for the peers."""
    build_go_service()
    venv = BUILD / "bench-venv"
    python = str(venv / "bin/python")
    output_of(sys.executable, "-m", "venv", venv)
    output_of(python, "-m", "pip", "install", "--upgrade", *PYTHON_PACKAGES)
    output_of("npm", "install", "--no-audit", "--install-links", "--prefix", work, *NODE_PACKAGES)
    socket = work / "redis"
    command = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--save", ""]
    process = subprocess.Popen(command, cwd=work, stdout=subprocess.DEVNULL)
    stack.callback(processes.kill_family, process)
    os.sched_setaffinity(process.pid, CPUS[:1])
    # The copy finds the package that it imports.
    keyed_request = shutil.copy(ROOT / "client/examples/languages/keyed_request.mjs", work)
    variables = {
        "NODE_PATH": f"{node_modules()}:{work}/node_modules",
        "REDIS_SOCKET": str(socket),
        "KEYED_REQUEST": str(keyed_request),
    }
    return Dependencies(python, process.pid, variables)


@contextlib.contextmanager
def server_on_its_own_cpu(folder: Path) -> Iterator[Server]:
    """The services get another one. Else the scheduler moves both, each time in another way."""
    os.sched_setaffinity(0, CPUS[:1])
    try:
        with running_server(folder, SERVER) as server:
            os.sched_setaffinity(0, CPUS[-1:])
            yield server
    finally:
        os.sched_setaffinity(0, CPUS)


def main(is_trial: bool) -> None:
    page, results = ROOT / "docs/benchmarks.md", ROOT / "tests/bench/results/times.txt"
    if is_trial:
        page, results = Path(shutil.copy(page, BUILD)), BUILD / results.name
    figures = [figure for rows in TABLES.values() for figure in figures_of(rows)]
    main_cases = {(figure.variant, figure.setting) for figure in figures_of(TABLES["peers"])}
    main_figures = [one for one in figures if (one.variant, one.setting) in main_cases]
    runs = []
    with contextlib.ExitStack() as stack:
        # Not in /tmp, which can be in memory. A commit has to wait for a disk.
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        work.chmod(0o755)
        needs = set_up_dependencies(work, stack)
        measured_with = origin(needs.python, reserve_huge_pages(stack))
        # How fast a process is also depends on where its memory lies. So all start several times.
        for number in range(1, (2 if is_trial else RUNS) + 1):
            say(f"run {number}")
            chosen = figures if number in FULL_RUNS else main_figures
            with server_on_its_own_cpu(work / "c") as server, contextlib.ExitStack() as services:
                runs.append(Run(server, needs, services, is_trial, seed=number).measure(chosen))
            full_runs = sum(one <= number for one in FULL_RUNS)
            counts = f"Runs: {number} for the first table, and {full_runs} for the second."
            write_results(page, results, runs, f"{counts}\n{measured_with}")
    say(f"wrote {page} and {results}")


if __name__ == "__main__":
    if sys.argv[1:] not in ([], ["trial"]):
        print("usage: run.py [trial]", file=sys.stderr)
        sys.exit(2)
    main(is_trial=len(sys.argv) > 1)
