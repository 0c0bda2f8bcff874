"""Idempotency-Key for psycopg 3. Copy this file. It needs our package only to hash the request.

The function claims the request's key, runs your handler and stores the response in one
transaction, so a failed request is safe to retry. Set up the database and your service's search
path as docs/install.md says. Call the function only for a request with a key, because it runs the
handler again after a conflict or a lost connection. Pass:
- a function that provides an idle connection, such as pool.connection
- the user's id, the Idempotency-Key header, and a name for the operation, such as orders.create
- the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
- your handler, which returns a status, headers with a Content-Type, and a body

The handler writes through the transaction that it gets, and its status decides whether that commits
(docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01 or 55P03).
If the function fails, send a 503 for an unavailable database, and otherwise a 500. To go on after
another SQL error, the handler puts its statement into `with connection.transaction()`.

Responses are stored in plain text, and docs/protocol.md says how to seal them. This statement
derives a key for a payment provider. Its key is the header, and its principal is
current_setting('app.principal'), unless you set that yourself:

    SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')
"""

from __future__ import annotations

import json
import re
import time
from typing import Any, Callable, ContextManager, Mapping, NamedTuple

from pg_idempotency import fingerprint
from psycopg import Connection, Rollback, errors
from psycopg.rows import tuple_row

ATTEMPTS = 4
CONFLICTS = (errors.SerializationFailure, errors.DeadlockDetected, errors.LockNotAvailable)
OPEN = "SELECT next, status, headers, body, claim::text FROM idempotency_open(%s)"
CLOSE = "SELECT next, headers, body FROM idempotency_close(%s, %s, %s)"


class Request(NamedTuple):
    user: str
    key: str
    action: str
    method: str
    path: str  # with its query
    body: bytes


class Response(NamedTuple):
    status: int
    headers: Mapping[str, str | list[str]]
    body: bytes


Connect = Callable[[], ContextManager[Connection[Any]]]  # such as pool.connection
Handler = Callable[[Connection[Any]], Response]


def keyed_request(connect: Connect, request: Request, handler: Handler) -> Response:
    """Runs a request so that it takes effect once. The handler runs in a transaction."""
    facts = _facts_of(request)
    attempt = 1
    while True:
        with connect() as connection:
            try:
                return _attempt(connection, facts, handler)
            except Exception as error:
                if attempt == ATTEMPTS or not (connection.broken or _is_conflict(error)):
                    raise
        time.sleep(0.01 * attempt)
        attempt += 1


def _attempt(connection: Connection[Any], facts: dict[str, str], handler: Handler) -> Response:
    with connection.transaction(), connection.cursor(row_factory=tuple_row, binary=True) as cursor:
        [(next_step, status, headers, body, claim)] = cursor.execute(OPEN, [json.dumps(facts)])
        if next_step == "commit_and_again":
            # Other requests of this new user must not wait for the handler.
            cursor.execute("COMMIT AND CHAIN")
            again = json.dumps({**facts, "create_principal": False})
            [(next_step, status, headers, body, claim)] = cursor.execute(OPEN, [again])
        if next_step != "run":
            response = Response(status, headers, body or b"")
            raise Rollback

        cursor.execute("SAVEPOINT idempotency_handler")
        response = handler(connection)
        undone = response.status >= 400
        if undone:
            cursor.execute("ROLLBACK TO idempotency_handler")

        outcome = {"status": response.status, "headers": dict(response.headers), "undone": undone}
        cursor.execute(CLOSE, [claim, json.dumps(outcome), response.body])
        [(next_step, headers, body)] = cursor
        if next_step != "commit":
            raise Rollback
        response = _as_stored(response, headers, body)
    return response


def _facts_of(request: Request) -> dict[str, str]:
    path, _, query = request.path.partition("?")
    body = fingerprint.Body(request.body)
    sent = fingerprint.Request(request.method, path, query.encode(), body=body)
    return {
        "user": request.user,
        # jsonb refuses some characters, which would turn the 400 for a bad key into a 500.
        "key": re.sub(r"[^\x01-\x7f]", "\ufffd", request.key),
        "action": request.action,
        "fingerprint": fingerprint.fingerprint(sent),
    }


def _as_stored(response: Response, added: dict[str, str], body: bytes | None) -> Response:
    """Gives the first response the headers and the bytes that its replays will have."""
    replaced = {name.lower() for name in added}
    kept = {name: value for name, value in response.headers.items() if name.lower() not in replaced}
    return Response(response.status, {**kept, **added}, response.body if body is None else body)


def _is_conflict(error: BaseException | None) -> bool:
    if error is None:
        return False
    return isinstance(error, CONFLICTS) or _is_conflict(error.__cause__ or error.__context__)
