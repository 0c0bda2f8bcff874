#!/usr/bin/python3
"""The service of ../README.md on the reference library. It needs tests/vectors in PYTHONPATH."""
import argparse
import contextlib
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg
from library import Library, Steps
from messages import Request, Response, Route
from store import Headers, Store
from transaction import Attempt

ROUTES = {
    "/plain": Route("conformance.plain"),
    "/required": Route("conformance.required", is_key_required=True),
    "/secret": Route("conformance.secret", has_secret=True),
    "/location": Route("conformance.location", location="/orders/{resource_id}"),
    "/ttl": Route("conformance.ttl", ttl="30 days"),
    "/known": Route("conformance.known", create_principal=False),
    "/ignore": Route("conformance.ignore", ignore=("/sent_at",)),
    "/older": Route("conformance.older", older_fingerprints=("0" * 64,)),
    "/outside": Route("conformance.outside", has_effect=True),
    "/steps": Route("conformance.steps", has_steps=True),
}


class Script:
    """The handler of all routes. It does what the header Script says."""

    def __init__(self, store: Store, script: str, body: bytes) -> None:
        self._store = store
        self._script = json.loads(script)
        self._body = body

    def respond(self, context: Attempt | Steps) -> Response:
        results = self._run_all(context, self._script["actions"])
        values: dict[str, list[str]] = {}
        for name, value in self._script["headers"]:
            values.setdefault(name, []).append(value)
        headers: Headers = {name: v[0] if len(v) == 1 else v for name, v in values.items()}
        body = self._script["body"]
        content = json.dumps(results).encode() if body is None else bytes.fromhex(body)
        return Response(self._script["status"], headers, content, self._script["resource_id"])

    def _run_all(self, context: Attempt | Steps, actions: list[Any]) -> list[str]:
        return [result for action in actions for result in self._run(context, **action)]

    def _run(self, context: Attempt | Steps, do: str, text: str, actions: list[Any]) -> list[str]:
        match do, context:
            case "sql", Attempt() as attempt:
                attempt.execute(text)
            case "query", Attempt() as attempt:
                return [str(attempt.execute(text).fetchall()[0][0])]
            case "catch", Attempt() as attempt:
                with contextlib.suppress(psycopg.Error):
                    attempt.execute(text)
            case "wrap", Attempt() as attempt:
                try:
                    attempt.execute(text)
                except psycopg.Error as error:
                    raise RuntimeError("wrapped") from error
            case "commit" | "rollback", Attempt() as attempt:
                with attempt.connection.transaction(force_rollback=do == "rollback"):
                    self._run_all(attempt, actions)
            case "hook", Attempt() as attempt:
                attempt.hooks.append(lambda: self._execute_alone(text))
            case "key", Attempt() as attempt:
                return [self._store.derived_key(attempt.connection, attempt.claim, text)]
            case "take", _:
                return [json.loads(self._body).pop(text)]
            case "step", Steps() as steps:
                return list(steps.run(text, lambda attempt: self._run_all(attempt, actions)))
            case "ignore", _:
                with contextlib.suppress(Exception):
                    self._run_all(context, actions)
            case "throw", _:
                raise RuntimeError("planned")
            case _:
                raise RuntimeError(f"the action {do} is not possible here")
        return []

    def _execute_alone(self, statement: str) -> None:
        with self._store.connection() as connection:
            connection.execute(statement)


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    library: Library


class Exchange(BaseHTTPRequestHandler):
    server: Server

    def do_POST(self) -> None:
        route = ROUTES.get(self.path.partition("?")[0])
        if route is None:
            return self.send_error(404)
        request = Request(
            method=self.command,
            target=self.path,
            content_type=self.headers.get("Content-Type", ""),
            body=self.rfile.read(int(self.headers.get("Content-Length", "0"))),
            key_lines=self.headers.get_all("Idempotency-Key") or [],
            user=self.headers["User"],
            guest=self.headers["Guest"],
            tenant=self.headers["Tenant"],
            correlation_id=self.headers["Correlation-Id"],
            headers={name.lower(): value for name, value in self.headers.items()},
        )
        library = self.server.library
        script = Script(library.store, self.headers["Script"], request.body)
        self._send(library.handle(request, route, script.respond))

    def _send(self, response: Response) -> None:
        self.send_response_only(response.status)
        for name, values in response.headers.items():
            for value in [values] if isinstance(values, str) else values:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(response.body)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("conninfo", help="the connection string of the test database")
    library = Library(Store(parser.parse_args().conninfo, pool_size=4))
    with Server(("127.0.0.1", 0), Exchange) as server:
        server.library = library
        print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    main()
