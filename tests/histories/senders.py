"""The two ways in which a client sends an order: to the SQL functions, or to a service."""

import http.client
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import uuid
from typing import Any, Callable, Optional

import psycopg
from handlers import PRINCIPAL, is_in_steps, script_for, script_with_own_commits
from harness import Wait

PATH = "/api/v1/orders"

Response = tuple[Optional[int], str, bool]  # the status, the body, and whether it is a replay
Send = Callable[[str, str, str, float], Optional[Response]]
NO_RESPONSE: Response = (None, "", False)


class SqlClient:
    """Calls the SQL functions in transactions of its own, as a library does."""

    BEGIN = (
        "SELECT status, headers::text, body FROM idempotency_begin_request(%s, %s, "
        "'orders.create', idempotency_fingerprint('POST', %s, %s))"
    )
    INSERT = (
        "INSERT INTO orders (principal_id, sku, quantity) VALUES (%s, %s, "
        "%s) RETURNING json_build_object('id', id, 'quantity', quantity)::text"
    )
    END = "SELECT stored, body FROM idempotency_end_request(%s, %s, %s, %s)"

    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo
        self.connection: Any = None

    def send(self, key: str, body: str, behaviour: str, _: float) -> Optional[Response]:
        """Returns nothing if the request was never sent."""
        try:
            self.connection = self.connection or psycopg.connect(self.conninfo, autocommit=True)
        except psycopg.OperationalError:
            return None
        try:
            self.connection.execute("BEGIN")
            response, is_final = self.request(key, body, behaviour)
            self.connection.execute("COMMIT" if is_final else "ROLLBACK")
            return response
        except psycopg.Error as error:
            self.close()
            detail = error.diag.message_detail or ""
            if not detail.startswith('{"status"'):
                return NO_RESPONSE
            problem = json.loads(detail)
            return problem["status"], problem["body"], False

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def request(self, key: str, body: str, behaviour: str) -> tuple[Response, bool]:
        status, headers, text = self.connection.execute(
            self.BEGIN, [PRINCIPAL, key, PATH, body.encode()]
        ).fetchone()
        if status is not None:
            return (status, text, "Idempotent-Replay" in headers), True
        self.connection.execute("SAVEPOINT operation")
        (text,) = self.connection.execute(
            self.INSERT, [PRINCIPAL, *json.loads(body).values()]
        ).fetchone()
        status = 201
        name, _, value = behaviour.partition("=")
        if name == "sleep":
            self.connection.execute("SELECT pg_sleep(%s / 1000.0)", [int(value)])
        if name == "status":
            status, text = int(value), json.dumps(
                {"code": "demo_status", "detail": "", "correlation_id": str(uuid.uuid4())}
            )
            self.connection.execute("ROLLBACK TO operation")
        is_stored, sent = self.connection.execute(
            self.END, [PRINCIPAL, key, status, text]
        ).fetchone()
        return (status, sent if is_stored else text, False), is_stored


class Service:
    """The process that clients send their requests to. It can be killed and started again."""

    def __init__(
        self, command: list[str], log: pathlib.Path, has_own_commits: bool, has_steps: bool
    ) -> None:
        self.command, self.log, self.has_own_commits = command, log, has_own_commits
        self.has_steps = has_steps
        self.has_sent_no_length = False
        self.start()

    def start(self, **environment: str) -> None:
        with self.log.open("w", encoding="utf-8") as log:
            self.process = subprocess.Popen(
                self.command,
                stdout=log,
                stderr=log,
                env=os.environ | environment,
                start_new_session=True,
            )
        wait = Wait("the service listens")
        while not (
            address := re.search(
                r"listening (?:on|at:) http://[^ ]*:(\d+)",
                self.log.read_text(encoding="utf-8"),
                re.IGNORECASE,
            )
        ):
            if self.process.poll() is not None:
                sys.exit(self.log.read_text(encoding="utf-8"))
            wait.pause()
        self.port = int(address[1])

    def kill(self) -> None:
        if self.process.poll() is not None:
            sys.exit(f"the service has ended by itself:\n{self.log.read_text(encoding='utf-8')}")
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def send(self, key: str, body: str, behaviour: str, patience: float) -> Optional[Response]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=patience)
        if self.has_own_commits:
            route, handler = "/own", script_with_own_commits(key, behaviour)
        else:
            in_steps = self.has_steps and is_in_steps(key)
            route = "/steps" if in_steps else "/plain"
            handler = script_for(key, behaviour, in_steps)
        headers = {
            "User": PRINCIPAL,
            "Content-Type": "application/json",
            "Idempotency-Key": key,
            "Script": handler,
        }
        try:
            connection.connect()
        except OSError:
            return None
        try:
            connection.request("POST", route, body, headers)
            response = connection.getresponse()
            if response.length is None and not response.chunked:
                self.has_sent_no_length = True
            return (
                response.status,
                response.read().decode(),
                response.getheader("Idempotent-Replay") == "true",
            )
        except (OSError, http.client.HTTPException):
            return NO_RESPONSE
        finally:
            connection.close()
