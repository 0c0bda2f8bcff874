"""Runs the program of a recipe."""

import json
import os
import pathlib
import socket
import subprocess
import urllib.error
import urllib.request
from typing import Any, Optional


class Program:
    """A service on a free port. It can be killed and started again."""

    def __init__(self, folder: pathlib.Path, language: str, text: str, **environment: str) -> None:
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.port = free.getsockname()[1]
        file = folder / {"python": "program.py", "js": "program.mjs"}[language]
        file.write_text(text.replace("8080", str(self.port)))
        self.command = ["python3" if language == "python" else "node", str(file)]
        self.environment = {**os.environ, **environment}
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(
            self.command, env=self.environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def post(self, path: str, body: object, **headers: str) -> Optional[tuple[int, Any, bytes]]:
        """The status, the headers and the body of the response. None if there was none."""
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.port}{path}",
            json.dumps(body).encode(),
            {"Content-Type": "application/json", **headers},
        )
        try:
            with urllib.request.urlopen(request) as response:
                return response.status, response.headers, response.read()
        except urllib.error.HTTPError as error:
            return error.code, error.headers, error.read()
        except OSError:
            return None
