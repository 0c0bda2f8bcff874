"""Runs the service in flask_shop, for production_test.py and incident_test.py."""

from __future__ import annotations

import http.client
import json
import subprocess
from typing import Any, NamedTuple

from stock_server import ROOT, Shop

FLASK_SHOP = ROOT / "tests/docs/flask_shop"


class Response(NamedTuple):
    status: int
    body: Any
    is_replay: bool


class Service:
    """A process of flask_shop/shop.py that connects as app."""

    def __init__(self, shop: Shop, last_rule: str) -> None:
        self.log = shop.folder / "service.log"
        with open(self.log, "a") as log:
            self._process = subprocess.Popen(
                ["python3", FLASK_SHOP / "shop.py"],
                env={**shop.environment("shop_app"), "LAST_RULE": last_rule},
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        self._port = int(self.next_line())

    def next_line(self) -> str:
        assert self._process.stdout is not None
        line: str = self._process.stdout.readline()
        assert line, self.log.read_text()
        return line.strip()

    def send(
        self, path: str, key: str, fault: str = "none", user: int = 42
    ) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", self._port)
        headers = {"Idempotency-Key": key, "X-Fault": fault, "X-User": str(user)}
        connection.request("POST", path, headers=headers)
        return connection

    def post(self, path: str, key: str, fault: str = "none", user: int = 42) -> Response:
        response = self.send(path, key, fault, user).getresponse()
        body = response.read()
        return Response(
            response.status,
            json.loads(body) if "json" in response.getheader("Content-Type", "") else body,
            response.getheader("Idempotent-Replay") == "true",
        )

    def kill(self) -> list[str]:
        """Returns the lines that nobody has read yet."""
        if self._process.returncode is not None:
            return []
        self._process.kill()
        output: str = self._process.communicate()[0]
        return output.splitlines()
