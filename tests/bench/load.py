"""An HTTP client that takes little CPU time, since it shares the machine with what it measures."""

import re
import selectors
import socket
import time
import uuid
from collections.abc import Iterator, Sequence

from workload import REQUEST_BODY

PATIENCE = 120  # seconds


def request(path: str, user: uuid.UUID, key: uuid.UUID | None, body: bytes = REQUEST_BODY) -> bytes:
    lines = [
        f"POST {path} HTTP/1.1",
        "Host: 127.0.0.1",
        "Content-Type: application/json",
        f"Content-Length: {len(body)}",
        f"User: {user}",
        *([f"Idempotency-Key: {key}"] if key else []),
    ]
    return "\r\n".join([*lines, "", ""]).encode() + body


def is_complete(response: bytes) -> bool:
    head, end_of_head, body = response.partition(b"\r\n\r\n")
    if not end_of_head:
        return False
    length = re.search(rb"^content-length: *(\d+)", head, re.IGNORECASE | re.MULTILINE)
    return len(body) >= int(length[1]) if length else body.endswith(b"0\r\n\r\n")


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self._response = b""
        self._sent_at = 0.0

    def send(self, message: bytes) -> None:
        self._response = b""
        self._sent_at = time.perf_counter()
        self.socket.sendall(message)

    def receive(self) -> float | None:
        """Reads once. Returns the latency in seconds if the response is complete."""
        data = self.socket.recv(1 << 17)
        if not data:
            raise ConnectionError("the service has closed the connection")
        self._response += data
        if not is_complete(self._response):
            return None
        if not self._response.startswith(b"HTTP/1.1 201 "):
            raise RuntimeError(f"unexpected response: {self._response[:1000]!r}")
        return time.perf_counter() - self._sent_at

    def ask(self, message: bytes) -> None:
        self.send(message)
        while self.receive() is None:
            pass

    def close(self) -> None:
        self.socket.close()


def keep_busy(
    connections: Sequence[Connection], requests: Iterator[bytes], seconds: float
) -> list[float]:
    """Sends one request after the other on each connection. Returns all latencies."""
    latencies = []
    end = time.monotonic() + seconds
    with selectors.DefaultSelector() as selector:
        for connection in connections:
            selector.register(connection.socket, selectors.EVENT_READ, connection)
            connection.send(next(requests))
        while selector.get_map():
            ready = selector.select(PATIENCE)
            if not ready:
                raise TimeoutError("the service does not respond")
            for key, _ in ready:
                latency = key.data.receive()
                if latency is None:
                    continue
                latencies.append(latency)
                if time.monotonic() < end:
                    key.data.send(next(requests))
                else:
                    selector.unregister(key.fileobj)
    return latencies
