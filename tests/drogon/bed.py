"""Starts the programs under test, and a proxy between them and PostgreSQL."""

import contextlib
import os
import socket
import subprocess
import tempfile
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from check import connect
from harness import Wait
from proxy import Proxy
from trial import Target, expect

DATABASE = "dbname=shop"
# In Debian's Drogon the sanitizer sees calls such as free and memset, but not the atomics that
# order them. And Drogon allocates in its handler for SIGTERM.
THREAD_SANITIZER = (
    "ignore_interceptors_accesses=1 report_signal_unsafe=0"
    " suppressions=tests/drogon/thread_sanitizer.supp"
)


def text_of(log: IO[bytes]) -> str:
    return os.pread(log.fileno(), 1 << 24, 0).decode(errors="replace")


def accepts(url: urllib.parse.SplitResult) -> bool:
    """Drogon knows its port before it listens."""
    with socket.socket() as client:
        return client.connect_ex((url.hostname, url.port)) == 0


@contextlib.contextmanager
def running(
    *command: object, loses_connections: bool = False, **variables: str
) -> Iterator[Target]:
    """The program has to end well, which includes the verdict of a sanitizer."""
    # Drogon never frees a transaction whose connection is lost.
    environment = os.environ | {"ASAN_OPTIONS": f"detect_leaks={int(not loses_connections)}"}
    environment |= {"TSAN_OPTIONS": THREAD_SANITIZER} | variables
    with (
        tempfile.NamedTemporaryFile() as log,
        connect(DATABASE) as database,
        connect(DATABASE) as rival,
    ):
        rival.autocommit = False
        with subprocess.Popen(
            [str(part) for part in command], stdout=subprocess.PIPE, stderr=log, env=environment
        ) as process:
            try:
                assert process.stdout is not None
                url = next(line for line in process.stdout if b"listening on" in line).split()[-1]
                urls = [urllib.parse.urlsplit(url.decode())]
                target = Target(urls, database, rival, 30, Path(log.name))
                target.secrets = os.environ["IDEMPOTENCY_SECRET"].split(",")
                wait = Wait("the service accepts connections")
                while process.poll() is None and not accepts(target.urls[0]):
                    wait.pause(0.01)
                yield target
            except Exception as error:
                error.add_note(text_of(log))
                raise
            finally:
                process.terminate()
        expect(process.returncode, 0, f"exit status after\n{text_of(log)}\n")


def start_proxy() -> tuple[Proxy, str]:
    """Returns a proxy that the test controls, and a connection string that leads through it."""
    proxy = Proxy(os.environ["PGHOST"], int(os.environ["PGPORT"]))
    return proxy, f"host=127.0.0.1 port={proxy.port} {DATABASE}"
