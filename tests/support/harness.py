"""What the tests in Python share: a PostgreSQL server of their own, and waiting with a deadline."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Callable, Iterator

DEADLINE = 300  # seconds, enough for a very slow machine


class Cluster:
    def __init__(self, **environment: str) -> None:
        self.folder = tempfile.mkdtemp()  # the server's user cannot enter pytest's folders
        self.conninfo = ""
        self._environment = {**os.environ, **environment}

    def run(self, verb: str, *arguments: str) -> str:
        command = [str(Path(__file__).with_name("cluster.sh")), verb, self.folder, *arguments]
        return subprocess.check_output(command, env=self._environment, text=True).strip()


@contextlib.contextmanager
def running_cluster(*settings: str, stock_port: str = "", **environment: str) -> Iterator[Cluster]:
    """Starts a server with settings such as "autovacuum=off". Leaving fails if it has crashed.

    With stock_port, the server has Debian's defaults instead, and listens on that port.
    """
    cluster = Cluster(**environment)
    options = [word for setting in settings for word in ("-c", setting)]
    arguments = ["stock", stock_port] if stock_port else ["start"]
    cluster.conninfo = cluster.run(*arguments, *options)
    try:
        yield cluster
    finally:
        cluster.run("stop")


class Wait:
    """The deadline of a loop that waits for an event. Each round calls pause()."""

    def __init__(self, event: str) -> None:
        self._failure = f"waited {DEADLINE} seconds in vain until {event}"
        self._deadline = time.monotonic() + DEADLINE

    def pause(self, seconds: float = 0.02) -> None:
        assert time.monotonic() < self._deadline, self._failure
        time.sleep(seconds)


def wait_until(condition: Callable[[], object], event: str) -> None:
    wait = Wait(event)
    while not condition():
        wait.pause()
