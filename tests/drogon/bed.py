"""Starts the programs under test, and a proxy that counts the messages to and from PostgreSQL and can cut one off."""
import contextlib
import os
import select
import socket
import subprocess
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Iterator
from typing import IO

from check import connect
from trial import Target, expect

DATABASE = "dbname=shop"
# In Debian's Drogon the sanitizer sees calls such as free and memset, but not the atomics that order them.
# And Drogon allocates in its handler for SIGTERM.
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
    with tempfile.TemporaryFile() as log, connect(DATABASE) as database, connect(DATABASE) as rival:
        rival.autocommit = False
        with subprocess.Popen(
            [str(part) for part in command], stdout=subprocess.PIPE, stderr=log, env=environment
        ) as process:
            try:
                assert process.stdout is not None
                url = next(line for line in process.stdout if b"listening on" in line).split()[-1]
                target = Target([urllib.parse.urlsplit(url.decode())], database, rival, 30)
                while process.poll() is None and not accepts(target.urls[0]):
                    time.sleep(0.01)
                yield target
            except Exception as error:
                error.add_note(text_of(log))
                raise
            finally:
                process.terminate()
        expect(process.returncode, 0, f"exit status after\n{text_of(log)}\n")


class Cutter:
    """Serves on 127.0.0.1. After arm(n), it cuts the connection that carries message n, in either direction."""

    def __init__(self) -> None:
        self.arm(None)
        self._listener = socket.create_server(("127.0.0.1", 0))
        port = self._listener.getsockname()[1]
        self.conninfo = f"host=127.0.0.1 port={port} sslmode=disable gssencmode=disable {DATABASE}"
        threading.Thread(target=self._accept, daemon=True).start()

    def arm(self, cut_at: int | None) -> None:
        self._left = cut_at
        self.has_cut = False
        self.round_trips = 0

    def _accept(self) -> None:
        while True:
            service, _ = self._listener.accept()
            service.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self._serve, args=[service], daemon=True).start()

    def _serve(self, service: socket.socket) -> None:
        with service, socket.socket(socket.AF_UNIX) as server, contextlib.suppress(OSError):
            server.connect(f"{os.environ['PGHOST']}/.s.PGSQL.{os.environ['PGPORT']}")
            server.sendall(read_sized(service))
            has_started = False
            while True:
                source = select.select([service, server], [], [])[0][0]
                message = source.recv(1) + read_sized(source)
                if has_started and self._cuts():
                    return
                has_started |= source is server and message.startswith(b"Z")  # ReadyForQuery
                self.round_trips += source is service and message.startswith(b"S")  # Sync
                (server if source is service else service).sendall(message)

    def _cuts(self) -> bool:
        if self._left is None:
            return False
        self._left -= 1
        self.has_cut |= self._left == -1
        return self._left == -1


def read_sized(source: socket.socket) -> bytes:
    size = source.recv(4, socket.MSG_WAITALL)
    if len(size) < 4:
        raise ConnectionResetError
    rest = int.from_bytes(size, "big") - 4
    return size + (source.recv(rest, socket.MSG_WAITALL) if rest else b"")
