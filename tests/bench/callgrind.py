"""Counts the instructions of running processes, which do not depend on the load."""

import contextlib
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from postgres import ROOT, Server, output_of

sys.path.append(str(ROOT / "tests/support"))
from harness import Wait  # noqa: E402

CLUSTER = ROOT / "tests/support/cluster.sh"
SETTINGS = ["listen_addresses=", "autovacuum=off", "fsync=off", "synchronous_commit=off"]


def total_of(dump: Path | str) -> int:
    """The instructions in a file that callgrind has written."""
    counts = Path(dump).read_text()
    return int(re.findall(r"^(?:totals|summary): (\d+)", counts, re.MULTILINE)[0])


def total_in_library(dump: Path, file_name: str) -> int:
    """The instructions in the code of this shared library, without the functions that it calls."""
    names: dict[str, str] = {}  # a number stands for each name after its first use
    total, is_inside, is_call = 0, False, False
    for line in dump.read_text().splitlines():
        if found := re.fullmatch(r"(c?ob)=\((\d+)\) ?(.*)", line):
            name = names.setdefault(found[2], found[3])
            if found[1] == "ob":
                is_inside = Path(name).name == file_name
        elif is_inside and not is_call and (found := re.fullmatch(r"[\d+*-]\S* (\d+)", line)):
            total += int(found[1])
        is_call = line.startswith("calls=")
    return total


def wrapper_for(folder: Path, left_out: Sequence[str] = ()) -> list[str]:
    """The command that runs a program so that count() can measure it. Until then it is faster.

    The functions whose names match a pattern in left_out do not count, nor does what they call.
    """
    options = ["--instr-atstart=no", "--trace-children=yes", "--fair-sched=yes"]
    options += [*(f"--toggle-collect={pattern}" for pattern in left_out), "--collect-atstart=yes"]
    return ["valgrind", "--tool=callgrind", *options, f"--callgrind-out-file={folder}/counts.%p"]


def count(folder: Path, pids: Sequence[int], work: Callable[[], None]) -> list[Path]:
    """Returns the profile of each process for the work. It works once for a process."""

    def tell_all(command: str) -> None:
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda pid: _tell(pid, command), pids))

    tell_all("instrumentation on")
    work()
    tell_all("dump")
    return [folder / f"counts.{pid}.1" for pid in pids]


def _tell(pid: int, command: str) -> None:
    """vgdb waits for ever for a process of another user, such as the server's, also as root."""
    vgdb = ["vgdb", f"--pid={pid}", *command.split()]
    owner = Path(f"/proc/{pid}").stat()
    subprocess.run(
        vgdb, user=owner.st_uid, group=owner.st_gid, capture_output=True, check=True, timeout=120
    )


@contextlib.contextmanager
def counted_server(folder: Path, prepare: Callable[[Server], None]) -> Iterator[None]:
    """Runs PostgreSQL under callgrind, after prepare() has used it at its normal speed."""
    output_of(CLUSTER, "start", folder)
    with contextlib.ExitStack() as stack:
        stack.callback(output_of, CLUSTER, "stop", folder)
        with contextlib.ExitStack() as sessions:
            prepare(Server(folder, sessions))
        programs, data = Path((folder / "bindir").read_text().strip()), folder / "data"
        output_of(CLUSTER, "as", folder, programs / "pg_ctl", "--pgdata", data, "stop")
        command = [*wrapper_for(folder), programs / "postgres", "-D", data, "-k", folder]
        options = [part for setting in SETTINGS for part in ("-c", setting)]
        with (folder / "log").open("a") as log:
            arguments = map(str, [CLUSTER, "as", folder, *command, *options])
            server = subprocess.Popen(list(arguments), stderr=log)
        # Callgrind writes into the folder as the server ends, so wait for that before removing it.
        stack.callback(server.wait)
        stack.callback(output_of, CLUSTER, "as", folder, programs / "pg_ctl", "-D", data, "stop")
        wait = Wait("the server has started")
        is_ready = ["pg_isready", "--quiet", f"--host={folder}", "--port=5432"]
        while subprocess.call(is_ready) != 0:
            if server.poll() is not None:
                raise RuntimeError(f"the server did not start:\n{(folder / 'log').read_text()}")
            wait.pause(0.2)
        yield
