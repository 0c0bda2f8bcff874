"""A proxy between a service and the server. It counts round trips, and can delay them."""

import collections
import contextlib
import selectors
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from postgres import SOCKET

LOOK_AGAIN = 0.0003  # seconds until may_reply is asked again


class Reply(NamedTuple):
    due: float
    client: socket.socket
    data: bytes


class Relay:
    """A round trip begins when a client sends something after it has received something.

    The relay does not read the protocol, so statements that travel together count once.
    """

    def __init__(self, folder: Path, server_folder: Path) -> None:
        self.round_trips = 0
        self.delay = 0.0  # seconds that a reply is held
        self.may_reply: Callable[[], bool] = lambda: True
        self._server_path = str(server_folder / SOCKET)
        self._servers: dict[socket.socket, socket.socket] = {}  # of each client
        self._clients: dict[socket.socket, socket.socket] = {}  # of each server
        self._waiting: set[socket.socket] = set()  # clients that have sent, and have no reply yet
        self._replies: collections.deque[Reply] = collections.deque()
        self._listener = socket.create_server(str(folder / SOCKET), family=socket.AF_UNIX)
        self._stop, self._stopped = socket.socketpair()
        self._selector = selectors.SelectSelector()  # the others round a timeout up to 1 ms
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._selector.register(self._stopped, selectors.EVENT_READ)
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.close()
        self._thread.join()
        for one in (self._listener, self._stopped, *self._servers, *self._clients):
            one.close()

    def _run(self) -> None:
        while True:
            # Asked first, so that all that the client has sent until then is read before a reply.
            may_reply = bool(self._replies) and self.may_reply()
            ready = [key.fileobj for key, _ in self._selector.select(self._timeout(may_reply))]
            if self._stopped in ready:
                return
            for source in ready:
                if source is self._listener:
                    self._accept()
                elif isinstance(source, socket.socket):
                    self._receive(source)
            if may_reply:
                self._send_due_replies()

    def _timeout(self, may_reply: bool) -> float | None:
        if not self._replies:
            return None
        return max(self._replies[0].due - time.monotonic(), 0) if may_reply else LOOK_AGAIN

    def _accept(self) -> None:
        client, _ = self._listener.accept()
        server = socket.socket(socket.AF_UNIX)
        server.connect(self._server_path)
        self._servers[client] = server
        self._clients[server] = client
        self._selector.register(client, selectors.EVENT_READ)
        self._selector.register(server, selectors.EVENT_READ)

    def _receive(self, source: socket.socket) -> None:
        data = b""
        with contextlib.suppress(ConnectionError):
            data = source.recv(1 << 18)
        if not data:
            self._selector.unregister(source)
        if source in self._clients:
            self._replies.append(Reply(time.monotonic() + self.delay, self._clients[source], data))
            return
        if data and source not in self._waiting:
            self._waiting.add(source)
            self.round_trips += 1
        pass_on(self._servers[source], data)

    def _send_due_replies(self) -> None:
        while self._replies and self._replies[0].due <= time.monotonic():
            reply = self._replies.popleft()
            self._waiting.discard(reply.client)
            pass_on(reply.client, reply.data)


def pass_on(target: socket.socket, data: bytes) -> None:
    """No data means that the other side has closed its connection."""
    with contextlib.suppress(OSError):  # the target has closed its own
        if data:
            target.sendall(data)
        else:
            target.shutdown(socket.SHUT_WR)
