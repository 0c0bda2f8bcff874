"""Sends requests to the service under test. It follows no redirect and uses no HTTP proxy."""

import http.client
import json
import select
import socket
import struct
import time
import urllib.parse
from dataclasses import dataclass
from typing import Any

from script import Headers


@dataclass(frozen=True)
class Request:
    target: str
    headers: Headers
    body: bytes
    is_whole: bool = True  # otherwise only the first half of the body is sent
    method: str = "POST"
    has_length: bool = True


@dataclass(frozen=True)
class Response:
    status: int
    headers: Headers
    body: bytes

    def header(self, name: str) -> str | None:
        """Returns all values of a header, joined with commas."""
        values = [value for other, value in self.headers if other.lower() == name.lower()]
        return ", ".join(values) if values else None

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def is_replay(self) -> bool:
        return self.header("Idempotent-Replay") == "true"

    @property
    def is_in_progress(self) -> bool:
        return self.status == 409 and b"request_in_progress" in self.body


class Call:
    """A request that has been sent. Its response is read later, so a test needs no threads."""

    def __init__(self, url: urllib.parse.SplitResult, request: Request, timeout: float) -> None:
        self._request = request
        self._timeout = timeout
        self._connection = http.client.HTTPConnection(url.netloc, timeout=timeout)
        self.send()

    def send(self) -> None:
        self._connection.putrequest(self._request.method, self._request.target)
        for name, value in self._request.headers:
            self._connection.putheader(name, value)
        body = self._request.body
        if self._request.has_length:
            self._connection.putheader("Content-Length", str(len(body)))
        self._connection.endheaders(body if self._request.is_whole else body[: len(body) // 2])

    def break_off(self) -> None:
        """Ends the request early, and waits until the service responds or hangs up."""
        self._connection.sock.shutdown(socket.SHUT_WR)
        select.select([self._connection.sock], [], [], self._timeout)
        self.close()

    def has_response(self) -> bool:
        """Says whether the first byte of the response has arrived."""
        return bool(select.select([self._connection.sock], [], [], 0)[0])

    def response(self) -> Response:
        try:
            reply = self._connection.getresponse()
            return Response(reply.status, reply.getheaders(), reply.read())
        finally:
            self.close()

    def final_response(self) -> Response:
        """Retries after request_in_progress, which any copy can get on a slow machine."""
        deadline = time.monotonic() + self._timeout
        while (response := self.response()).is_in_progress and time.monotonic() < deadline:
            self.send()
        return response

    def reset(self) -> None:
        """Hangs up with a TCP reset, as some proxies do."""
        self._connection.sock.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
        )
        self.close()

    def close(self) -> None:
        self._connection.close()
