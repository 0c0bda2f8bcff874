#!/usr/bin/python3
"""The service of ../README.md on the reference library. It needs tests/vectors in PYTHONPATH."""
import argparse
import contextlib
import functools
import json
import os
import threading
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg
from library import Library, Steps, ThrownResponse
from messages import Request, Response, Route
from pool import Pool
from session import Database, Session
from store import Headers, Store

FRAMING = ("content-length", "transfer-encoding")
LISTS: dict[str, Any] = {
    "temporary_statuses": (410, 423, 503),
    "replay_cookies": ("basket", "theme"),
}
any_route = functools.partial(Route, key_format="text", max_body_values=3000)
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
    "/listed": Route("conformance.listed", **LISTS),
    "/own": Route("conformance.own", is_atomic=False, **LISTS),
    "/own_ignore": Route("conformance.own_ignore", is_atomic=False, ignore=("/sent_at",)),
    "/own_secret": Route("conformance.own_secret", is_atomic=False, has_secret=True),
    "/any/plain": any_route("conformance.any_plain"),
    "/any/steps": any_route("conformance.any_steps", has_steps=True),
    "/any/own": any_route("conformance.any_own", is_atomic=False, temporary_statuses=(500,)),
}


class RollBack(Exception):
    """Ends a transaction of the handler."""


@dataclass(frozen=True)
class Place:
    """Where an action runs: on the pool of a session, or in one of its transactions."""

    session: Session
    database: Database


def place_of(context: Session | Steps) -> Place | Steps:
    return Place(context, context.pool) if isinstance(context, Session) else context


class Script:
    """The handler of all routes. It does what the header Script says."""

    def __init__(self, store: Store, script: str, body: bytes) -> None:
        self._store = store
        self._script = json.loads(script)
        self._body = body
        self.late_work: list[threading.Thread] = []

    def respond(self, context: Session | Steps) -> Response:
        results = self._run_all(place_of(context), self._script["actions"])
        values: dict[str, list[str]] = {}
        for name, value in self._script["headers"]:
            values.setdefault(name, []).append(value)
        headers: Headers = {name: v[0] if len(v) == 1 else v for name, v in values.items()}
        body = self._script["body"]
        content = json.dumps(results).encode() if body is None else bytes.fromhex(body)
        return Response(self._script["status"], headers, content, self._script["resource_id"])

    def _run_all(self, place: Place | Steps, actions: list[Any]) -> list[str]:
        return [result for action in actions for result in self._run(place, **action)]

    def _run(self, place: Place | Steps, do: str, text: str, actions: list[Any]) -> list[str]:
        match do, place:
            case "sql", Place(_, database):
                database.execute(text)
            case "query", Place(_, database):
                return [str(database.execute(text).fetchall()[0][0])]
            case "catch", Place(_, database):
                with contextlib.suppress(Exception):
                    database.execute(text)
            case "wrap", Place(_, database):
                try:
                    database.execute(text)
                except psycopg.Error as error:
                    raise RuntimeError("wrapped") from error
            case "commit", Place(session, database):
                with database.transaction() as inner:
                    return self._run_all(Place(session, inner), actions)
            case "rollback", Place(session, database):
                with contextlib.suppress(RollBack), database.transaction() as inner:
                    self._run_all(Place(session, inner), actions)
                    raise RollBack()
            case "beside", Place(session, _):
                session.pool.execute(text)
            case "later", Place(session, _):
                arguments = [place_of(session), actions]
                self.late_work.append(threading.Thread(target=self._run_all, args=arguments))
            case "hook", Place(session, _):
                session.hooks.append(lambda: self._execute_alone(text))
            case "key", Place(session, database):
                query = self._store.derived_key_query(session.claim, text)
                return [database.execute(query).fetchall()[0][0]]
            case "mark", Place(session, _):
                session.mark_effect()
            case "take", _:
                return [json.loads(self._body).pop(text)]
            case "step", Steps() as steps:
                return list(steps.run(text, lambda step: self._run_all(place_of(step), actions)))
            case "ignore", _:
                with contextlib.suppress(Exception):
                    self._run_all(place, actions)
            case "sleep", _:
                time.sleep(int(text) / 1000)
            case "throw", _:
                raise RuntimeError("planned")
            case "redirect", _:
                raise ThrownResponse(Response(303, {"Location": text}))
            case "refuse", _:
                raise ThrownResponse(Response(int(text)))
            case _:
                raise RuntimeError(f"the action {do} is not possible here")
        return []

    def _execute_alone(self, statement: str) -> None:
        Pool(self._store).execute(statement)


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    library: Library


class Exchange(BaseHTTPRequestHandler):
    server: Server

    def do_POST(self) -> None:
        length = int(self.headers.get("Content-Length", "0"))
        body = self.rfile.read(length)
        if len(body) < length:
            return self.send_error(400)
        if self.path == "/password":
            self.server.library.store.password = self.headers["Password"]
            return self._send(Response(204))
        route = ROUTES.get(self.path.partition("?")[0])
        if route is None:
            return self.send_error(404)
        with contextlib.ExitStack() as middleware:
            if statement := self.headers["Prepare"]:
                middleware.enter_context(self.server.library.store.prepared_connection(statement))
            self._respond(route, body)

    def _respond(self, route: Route, body: bytes) -> None:
        request = Request(
            method=self.command,
            target=self.path,
            content_type=self.headers.get("Content-Type", ""),
            body=body,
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
        for thread in script.late_work:
            thread.start()

    def _send(self, response: Response) -> None:
        self.send_response_only(response.status)
        for name, values in response.headers.items():
            if name.lower() in FRAMING:  # the server may have replaced the body
                continue
            for value in [values] if isinstance(values, str) else values:
                self.send_header(name, value)
        if response.status not in (204, 304):  # else a client takes a body that is cut off as whole
            self.send_header("Content-Length", str(len(response.body)))
        self.end_headers()
        self.wfile.write(response.body)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("conninfo", help="the connection string of the test database")
    conninfo = parser.parse_args().conninfo
    if seconds := int(os.environ.get("APPLICATION_TIMEOUT", 0)):
        conninfo += f" keepalives_idle=1 keepalives_interval=1 tcp_user_timeout={1000 * seconds}"
    timeout = int(os.environ.get("LIBRARY_TIMEOUT", 0)) or None
    library = Library(Store(conninfo, pool_size=4, timeout=timeout))
    with Server(("127.0.0.1", 0), Exchange) as server:
        server.library = library
        print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    main()
