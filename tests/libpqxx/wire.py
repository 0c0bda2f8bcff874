"""A proxy that counts the messages between the service and PostgreSQL, and can cut at one."""
import contextlib
import socket
import threading
from typing import BinaryIO


class Wire:
    """Listens on 127.0.0.1. The service has to connect without encryption."""

    def __init__(self, server_socket: str) -> None:
        self.kinds: list[bytes] = []  # of the messages since the last call of watch
        self.has_cut = False
        self._cut_at: int | None = None
        self._server_socket = server_socket
        self._lock = threading.Lock()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def watch(self, cut_at: int | None = None) -> None:
        """The message with this number, in either direction, does not arrive."""
        with self._lock:
            self.kinds, self.has_cut, self._cut_at = [], False, cut_at

    @property
    def round_trips(self) -> int:
        return self.kinds.count(b"Z")

    def _accept(self) -> None:
        while True:
            service, _ = self._listener.accept()
            service.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server = socket.socket(socket.AF_UNIX)
            server.connect(self._server_socket)
            for arguments in ((service, server, True), (server, service, False)):
                threading.Thread(target=self._forward, args=arguments, daemon=True).start()

    def _forward(self, source: socket.socket, target: socket.socket, has_startup: bool) -> None:
        with contextlib.suppress(OSError), source.makefile("rb") as stream:
            if has_startup:
                target.sendall(_read_with_length(stream))
            while (kind := stream.read(1)) and self._passes(kind):
                target.sendall(kind + _read_with_length(stream))
        for end in (source, target):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _passes(self, kind: bytes) -> bool:
        with self._lock:
            is_cut = len(self.kinds) == self._cut_at
            self.has_cut |= is_cut
            self.kinds.append(kind)
            return not is_cut


def _read_with_length(stream: BinaryIO) -> bytes:
    length = stream.read(4)
    return length + stream.read(max(0, int.from_bytes(length, "big") - 4))
