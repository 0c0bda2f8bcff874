"""Measures and ends a process with its children, on Linux."""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from pathlib import Path

LIBC = ctypes.CDLL(None)


def family_of(pid: int) -> list[int]:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [pid, *map(int, children)]


def cpu_seconds(pids: list[int]) -> dict[int, float]:
    """How long each of them and each of their children was on a CPU, with all threads."""
    seconds = {}
    clock = ctypes.c_int()
    for pid in (member for parent in pids for member in family_of(parent)):
        if LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)) == 0:
            with contextlib.suppress(OSError):  # it has just ended
                seconds[pid] = time.clock_gettime(clock.value)
    return seconds


def is_asleep(pid: int) -> bool:
    """Whether no thread of it or of its children runs, or waits for a CPU or the disk."""
    try:
        files = [f for one in family_of(pid) for f in Path(f"/proc/{one}/task").glob("*/stat")]
        return all(file.read_bytes().rpartition(b") ")[2].startswith(b"S") for file in files)
    except OSError:  # a thread has just ended
        return False


def kill_family(process: subprocess.Popen[bytes]) -> None:
    """A graceful stop takes Gunicorn a second, and Puma can hang in it."""
    if process.poll() is None:
        for pid in family_of(process.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    process.wait()
