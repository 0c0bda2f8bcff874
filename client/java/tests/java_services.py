"""Starts services in Java for the tests in this folder. run.sh has built them, and a database."""

import contextlib
import os
import re
import subprocess
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from check import connect
from harness import Wait
from proxy import Proxy
from trial import Target, Trial

ROOT = Path(__file__).parents[3]
BUILD = Path(os.environ["JAVA_BUILD"])
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]  # these start faster
JAVAC = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none"]
LISTENING = r"(?:listening on http://127.0.0.1:|started on port )(\d+)"


@dataclass
class Service:
    process: "subprocess.Popen[bytes]"
    proxy: Proxy
    log: Path
    port: int

    def threads(self) -> str:
        return subprocess.check_output(["jcmd", str(self.process.pid), "Thread.print"], text=True)

    @contextlib.contextmanager
    def trial(self) -> Iterator[Trial]:
        url = urllib.parse.urlsplit(f"http://127.0.0.1:{self.port}")
        with connect("dbname=test") as database, connect("dbname=test") as rival:
            with contextlib.closing(Trial(Target([url], database, rival, 60, self.log))) as opened:
                yield opened


@contextlib.contextmanager
def running(
    log: Path, *arguments: str, **environment: str
) -> Iterator[tuple["subprocess.Popen[bytes]", int]]:
    """Runs java with these arguments. Yields the process and its port as soon as it listens."""
    with log.open("wb") as out:
        process = subprocess.Popen(
            [*JAVA, *arguments], stdout=out, stderr=out, env=os.environ | environment
        )
    try:
        wait = Wait("the service listens")
        while not (listening := re.search(LISTENING, log.read_text(errors="replace"))):
            if process.poll() is not None:
                raise ChildProcessError(log.read_text(errors="replace"))
            wait.pause(0.05)
        yield process, int(listening[1])
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def serving(folder: Path, *arguments: str, **environment: str) -> Iterator[Service]:
    """Runs java with these arguments, behind a proxy of its own."""
    log = folder / "log"
    with contextlib.closing(Proxy(os.environ["PGHOST"], 5432)) as proxy:
        usual = {"PGHOST": "127.0.0.1", "PGPORT": str(proxy.port)}
        usual |= {"PGUSER": "service", "PGDATABASE": "test"}
        with running(log, *arguments, **(usual | environment)) as (process, port):
            yield Service(process, proxy, log, port)


def conformance_service(
    folder: Path, main: str = "ProtocolService", **environment: str
) -> contextlib.AbstractContextManager[Service]:
    classes = f"{BUILD}:{BUILD}/*:{folder}"
    return serving(folder, "-cp", classes, main, "tomcat", str(folder), **environment)
