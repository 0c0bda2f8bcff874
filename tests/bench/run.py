#!/usr/bin/python3
"""Measures what a key costs, and writes the tables and the plots of docs/benchmarks.

Called by make bench: run.py [trial]. A trial is short, and writes a copy into the build folder.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from pathlib import Path

import processes
from measuring import Redis, Result, Run
from page import Page
from postgres import ROOT, Server, output_of, running_server
from services import BUILD
from tables import TABLES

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


def origin(has_huge_pages: bool) -> str:
    commit = "unknown"  # in a source archive
    if (ROOT / ".git").exists():
        commit = output_of("git", "rev-parse", "--short=7", "HEAD")
        changed = ["--untracked-files=no", "--", ":!*.md", ":!docs"]
        if output_of("git", "status", "--porcelain", *changed):
            commit += " with changes"
    version = output_of(os.environ.get("PG_CONFIG", "pg_config"), "--version").split()[1]
    pages = "with" if has_huge_pages else "without"
    return f"Commit {commit}, PostgreSQL {version} {pages} huge pages, {len(CPUS)} CPUs."


def start_redis(work: Path, stack: contextlib.ExitStack) -> Redis:
    """It is for express-idempotency, which is installed here too."""
    packages = ["express-idempotency", "express-idempotency-redis-adapter"]
    output_of("npm", "install", "--no-audit", "--no-fund", "--prefix", work, *packages)
    socket = work / "redis"
    command = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--save", ""]
    process = subprocess.Popen(command, cwd=work, stdout=subprocess.DEVNULL)
    stack.callback(processes.kill_family, process)
    os.sched_setaffinity(process.pid, CPUS[:1])
    return Redis(process.pid, socket, work / "node_modules")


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


@contextlib.contextmanager
def part(name: str, failed: list[str]) -> Iterator[None]:
    """If it fails, the other parts still run."""
    say(name)
    try:
        yield
    except Exception:
        traceback.print_exc()
        failed.append(name)


def main(is_trial: bool) -> None:
    runs, share_of_time, requests = (2, 0.05, "1") if is_trial else (3, 1.0, "100")
    folder = ROOT / "docs/benchmarks"
    if is_trial:
        folder = shutil.copytree(folder, BUILD / "benchmarks", dirs_exist_ok=True)
    failed: list[str] = []
    with contextlib.ExitStack() as stack:
        # Not in /tmp, which can be in memory. A commit has to wait for a disk.
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        work.chmod(0o755)
        page = Page(folder, origin(reserve_huge_pages(stack)))
        redis = start_redis(work, stack)
        results: dict[str, list[Result]] = {table.name: [] for table in TABLES}
        # How fast a process is also depends on where its memory lies. So all start several times.
        for number in range(1, runs + 1):
            with server_on_its_own_cpu(work / "c") as server, contextlib.ExitStack() as services:
                run = Run(server, redis, services, share_of_time)
                for table in TABLES:
                    with part(f"run {number} of {runs}, table {table.name}", failed):
                        results[table.name].append(run.measure(table))
                        page.write_table(table, results[table.name])
        with part("instructions", failed):
            counts = output_of("tests/bench/instructions.sh", requests)
            page.write_block("instructions", counts + "\n")
    say(f"wrote {folder}")
    if failed:
        sys.exit(f"These parts have failed: {'; '.join(failed)}")


if __name__ == "__main__":
    if sys.argv[1:] not in ([], ["trial"]):
        sys.exit("usage: run.py [trial]")
    main(is_trial=len(sys.argv) > 1)
