"""Sends requests to a server that runs under callgrind, and prints what each way costs there.

Usage: instructions.py PREFIX-OF-COUNTS REQUESTS PATTERN-OF-WAYS [check|record]
"""

import hashlib
import json
import os
import pathlib
import re
import sys
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any

import psycopg

import records
from callgrind import total_of
from workload import REQUEST_BODY, USERS, new_key, orders

Connection = psycopg.Connection[tuple[Any, ...]]
Statement = tuple[str, list[Any]]  # with its parameters
Figures = dict[str, dict[str, float]]  # by way and installation

RECORD = pathlib.Path(__file__).with_name("instructions.json")
BASELINE = "plain SQL on our table"
INSERT = "INSERT INTO effects (note) VALUES ('bench')"
HEADERS = {"content-type": "application/json; charset=utf-8"}
HEADER_ARRAYS = {"Content-Type": ["application/json"]}  # as C++ and Go send them
SEALING = {"existing_handler": True, "sealed": True}
RAILS_HEADERS = {
    "Content-Type": "application/json; charset=utf-8",
    "Referrer-Policy": "strict-origin-when-cross-origin",
    "Vary": "Accept",
    "X-Content-Type-Options": "nosniff",
    "X-Download-Options": "noopen",
    "X-Frame-Options": "SAMEORIGIN",
    "X-Permitted-Cross-Domain-Policies": "none",
    "X-XSS-Protection": "1; mode=block",
}
ROW_OF = "SELECT (r).* FROM (SELECT {} AS r OFFSET 0) AS called"
FIND_SCHEMA = """SELECT pronamespace::regnamespace::text FROM pg_catalog.pg_proc
    WHERE proname = 'idempotency_open'
    ORDER BY pg_catalog.has_schema_privilege(pronamespace, 'USAGE') DESC,
      pg_catalog.pg_function_is_visible(oid) DESC,
      pronamespace::regnamespace::text = 'idempotency' DESC
    LIMIT 1"""
WARM_UP = 100  # each principal once, so that plans are made and pages are in memory
FULL_SIZE_WARM_UP = 10  # the last of those. Large bodies take long under callgrind.


@dataclass
class Request:
    principal: uuid.UUID
    key: uuid.UUID
    body: bytes
    response: bytes
    has_extension: bool

    @property
    def jsonb_parameter(self) -> str:
        """As the libraries write it. They need no function for the SQL-only installation."""
        return "idempotency_jsonb(%s)" if self.has_extension else "%s"


def round_trip(connection: Connection, *statements: str | Statement) -> list[Any]:
    """Sends prepared statements together, and returns the cursor of each."""
    with connection.pipeline():
        pairs = [(one, []) if isinstance(one, str) else one for one in statements]
        return [connection.execute(sql, values, prepare=True) for sql, values in pairs]


def send_as_text(connection: Connection, sql: str) -> None:
    """Past psycopg, which would forget its prepared statements after a ROLLBACK."""
    result = connection.pgconn.exec_(sql.encode())
    if result.error_message:
        raise RuntimeError(result.error_message.decode())


def one_by_one(connection: Connection, *statements: str | Statement) -> None:
    for statement in statements:
        round_trip(connection, statement)


def without_key(connection: Connection, _: Request) -> None:
    one_by_one(connection, "BEGIN", INSERT, "COMMIT")


def by_hand(connection: Connection, request: Request) -> None:
    ids = [request.principal, request.key]
    delete = "DELETE FROM idempotency_keys WHERE principal_id = %s AND key = %s"
    insert = """INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at)
        VALUES (%s, %s, 'orders.create', %s, now() + interval '1 day') ON CONFLICT DO NOTHING"""
    update = """UPDATE idempotency_keys SET state = 'completed', response_status = 201,
        response_body = %s WHERE principal_id = %s AND key = %s"""
    fingerprint = hashlib.sha256(request.body).digest()
    round_trip(
        connection,
        "BEGIN",
        (delete + " AND expires_at <= now()", ids),
        (insert, [*ids, fingerprint]),
    )
    round_trip(connection, INSERT)
    round_trip(connection, (update, [request.response.decode(), *ids]), "COMMIT")


def begin_and_write(connection: Connection, request: Request) -> list[Any]:
    """Returns the arguments with which the key was claimed."""
    begin = "SELECT outcome FROM idempotency_begin(%s, %s, 'orders.create', %s)"
    values = [request.principal, request.key, hashlib.sha256(request.body).digest()]
    round_trip(connection, "BEGIN", (begin, values))
    round_trip(connection, INSERT)
    return values


def by_begin_and_complete(connection: Connection, request: Request) -> None:
    begin_and_write(connection, request)
    values = [request.principal, request.key, request.response.decode()]
    round_trip(connection, ("SELECT idempotency_complete(%s, %s, 201, %s)", values), "COMMIT")


def with_idempotency_jsonb(connection: Connection, request: Request) -> None:
    begin_and_write(connection, request)
    complete = "SELECT idempotency_complete(%s, %s, 201, idempotency_jsonb(%s))"
    values = [request.principal, request.key, request.response.decode()]
    round_trip(connection, (complete, values), "COMMIT")


def by_save_final(connection: Connection, request: Request) -> None:
    """The whole request that ends with a final error."""
    values = begin_and_write(connection, request)
    send_as_text(connection, "ROLLBACK")
    save = "SELECT response_body FROM idempotency_save_final(%s, %s, 'orders.create', %s, 422, %s)"
    round_trip(connection, (save, [*values, request.response.decode()]))


def opening(request: Request, **members: object) -> Statement:
    """The call of idempotency_open, with the members that libraries usually send."""
    facts: dict[str, object] = {
        "user": str(request.principal),
        "key": str(request.key),
        "key_format": "text",
        "action": "orders.create",
        "fingerprint": hashlib.sha256(request.body).hexdigest(),
        "correlation_id": str(uuid.uuid4()),
        **members,
    }
    return ROW_OF.format(f"idempotency_open({request.jsonb_parameter})"), [json.dumps(facts)]


def closing(request: Request, opened: Any, **members: object) -> Statement:
    """The call of idempotency_close. It takes the claim from the cursor of idempotency_open."""
    claim = json.dumps(opened.fetchone()[-1], separators=(",", ":"))
    values = [claim, json.dumps({"status": 201, **members}), request.response]
    return ROW_OF.format(f"idempotency_close(%s, {request.jsonb_parameter}, %b)"), values


def by_protocol(connection: Connection, request: Request) -> None:
    """One transaction, as in Node, Python and Rails."""
    _, opened, _ = round_trip(connection, "BEGIN", opening(request), "SAVEPOINT operation")
    round_trip(connection, INSERT)
    round_trip(connection, closing(request, opened, headers=HEADERS), "COMMIT")


def by_stage(connection: Connection, request: Request) -> None:
    """One transaction, as in the C++ Stage."""
    claiming = opening(request, create_principal=False)
    _, opened, _ = round_trip(connection, "BEGIN", claiming, "SAVEPOINT operation")
    round_trip(connection, INSERT)
    round_trip(connection, closing(request, opened, headers=HEADER_ARRAYS), "COMMIT")


def with_a_replay(connection: Connection, request: Request) -> None:
    """A request of Stage, and its retry."""
    by_stage(connection, request)
    round_trip(connection, "BEGIN", opening(request, create_principal=False), "SAVEPOINT operation")
    send_as_text(connection, "ROLLBACK")


def with_two_steps(connection: Connection, request: Request) -> None:
    """A request of Stage. Each step has a transaction of its own."""
    for step in ("reserve", "charge"):
        claiming = opening(request, create_principal=False, step=step)
        _, opened, _ = round_trip(connection, "BEGIN", claiming, "SAVEPOINT operation")
        round_trip(connection, INSERT)
        round_trip(connection, closing(request, opened, status=200), "COMMIT")
    by_stage(connection, request)


def like_rails(connection: Connection, request: Request) -> None:
    """Its default headers are stored, and so the body is stored as it was sent."""
    body = b'{"id":"%s","lines":%s}' % (str(request.key).encode(), request.response)
    _, opened, _ = round_trip(connection, "BEGIN", opening(request), "SAVEPOINT operation")
    round_trip(connection, INSERT)
    ending = closing(replace(request, response=body), opened, headers=RAILS_HEADERS)
    round_trip(connection, ending, "COMMIT")


def with_tenants(connection: Connection, request: Request) -> None:
    """Each request has another search path than the one before."""
    send_as_text(connection, f"SET search_path = tenant_{request.principal.int % 2}, public")
    by_stage(connection, request)


def sealed(request: Request) -> Request:
    """The server only looks at the marker. A library compresses JSON to about a third."""
    return replace(request, response=b"\xffIKS" + os.urandom(40 + len(request.response) // 3))


def with_own_commits(connection: Connection, request: Request) -> None:
    """A handler that keeps its own commits, as in Node, Python and Rails."""
    attempt = str(uuid.uuid4())
    (opened,) = round_trip(connection, opening(request, attempt=attempt, **SEALING))
    round_trip(connection, "BEGIN")
    round_trip(connection, INSERT)
    mark = f"SELECT idempotency_mark('{request.principal}', '{request.key}', '{attempt}')"
    before = "SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT idempotency_mark"
    send_as_text(connection, f"{before}; {mark}; COMMIT")
    ending = closing(sealed(request), opened, headers=HEADERS, marked=True, single_commit=True)
    round_trip(connection, ending)


def by_marking_first(connection: Connection, request: Request) -> None:
    """A handler whose statements the library cannot see, as in Go, Java and AtMostOnce."""
    claiming = opening(request, attempt=str(uuid.uuid4()), mark_first=True, **SEALING)
    (opened,) = round_trip(connection, claiming)
    without_key(connection, request)
    round_trip(connection, closing(sealed(request), opened, headers=HEADER_ARRAYS, marked=True))


def by_older_functions(connection: Connection, request: Request) -> None:
    """The request functions for code in SQL, with which the server computes the fingerprint."""
    begin = """SELECT (r).status, (r).headers, (r).body, pg_backend_pid(), \
idempotency_key_of_header(%s)
        FROM (SELECT set_config('app.principal', %s, true), idempotency_begin_request(%s, %s,
        'orders.create', idempotency_fingerprint('POST', '/orders', %b)) AS r OFFSET 0) AS begun"""
    end = """SELECT (r).stored, (r).headers, (r).body FROM (SELECT
        idempotency_end_with_headers(%s, %s, 201, %s, false, NULL, NULL, %s) \
AS r OFFSET 0) AS ended"""
    principal, key = request.principal, str(request.key)
    values = [key, str(principal), principal, key, request.body]
    round_trip(connection, "BEGIN", (begin, values), "SAVEPOINT operation")
    round_trip(connection, INSERT)
    values = [principal, key, request.response.decode(), json.dumps(HEADERS)]
    round_trip(connection, (end, values), "COMMIT")


def with_an_inbox(connection: Connection, request: Request) -> None:
    """A message without pg_idempotency, and so without a payload check or an expiry."""
    record = "INSERT INTO inbox VALUES ('billing', %s) ON CONFLICT DO NOTHING"
    one_by_one(connection, "BEGIN", (record, [str(request.key)]), INSERT, "COMMIT")


def by_the_two_calls(connection: Connection, request: Request) -> None:
    """A message as in docs/external.md#messages."""
    ids = "idempotency_key('messages'), idempotency_key('billing', %s)"
    begin = f"SELECT outcome FROM idempotency_begin({ids}, 'billing', %s, '30 days')"
    complete = f"SELECT idempotency_complete({ids}, 204)"
    values = [str(request.key), hashlib.sha256(request.body).digest()]
    one_by_one(connection, "BEGIN", (begin, values), INSERT, (complete, values[:1]), "COMMIT")


def by_handle_once(connection: Connection, request: Request) -> None:
    """A message as in Java. It looks for our schema each time."""
    begin = "SELECT idempotency_begin_message(%s, %s, %s, %s)"
    values = [request.key, "billing", hashlib.sha256(request.body).digest(), "30 days"]
    complete = "SELECT idempotency_complete_message(%s)", [request.key]
    one_by_one(connection, "BEGIN", FIND_SCHEMA, (begin, values), INSERT, complete, "COMMIT")


@dataclass
class Way:
    name: str
    send: Callable[[Connection, Request], None]
    request_bytes: int = 1
    response_bytes: int = 1
    options: str = ""


WAYS = [
    Way("no key", without_key),
    Way(BASELINE, by_hand),
    Way("`idempotency_begin`, `idempotency_complete`", by_begin_and_complete),
    Way("`idempotency_complete`, response of 2 KB", by_begin_and_complete, response_bytes=2_000),
    Way("the same with `idempotency_jsonb`", with_idempotency_jsonb, response_bytes=2_000),
    Way("`idempotency_save_final`", by_save_final),
    Way("protocol", by_protocol),
    Way("protocol, request of 2 KB", by_protocol, request_bytes=2_000),
    Way("protocol, response of 2 KB", by_protocol, response_bytes=2_000),
    Way("protocol, response of 60 KB", by_protocol, response_bytes=60_000),
    Way(
        "the same with `jsonb_limit = 8kB`",
        by_protocol,
        1,
        60_000,
        "-c idempotency.jsonb_limit=8kB",
    ),
    Way("`Stage`", by_stage),
    Way("`Stage`, response of 2 KB", by_stage, response_bytes=2_000),
    Way("`Stage` and a replay, response of 2 KB", with_a_replay, response_bytes=2_000),
    Way("`Stage` with two steps", with_two_steps),
    Way("plain SQL, response of 2 KB", by_hand, response_bytes=2_000),
    Way("like Rails, response of 2 KB", like_rails, response_bytes=2_000),
    Way("like Rails, response of 20 KB", like_rails, response_bytes=20_000),
    Way("a schema for each tenant", with_tenants),
    Way("own commits", with_own_commits),
    Way("marking first", by_marking_first),
    Way("older functions", by_older_functions),
    Way("older functions, request of 2 KB", by_older_functions, request_bytes=2_000),
    Way("message, plain inbox table", with_an_inbox),
    Way("message, the two SQL calls", by_the_two_calls),
    Way("message, `handle_once`", by_handle_once),
]


def copy_of(installation: str) -> str:
    """Each way begins with the same table.

    Else the first one would split its full pages for the others.
    """
    name = f"{installation}_{uuid.uuid4().hex}"
    with psycopg.connect(dbname="postgres", autocommit=True) as connection:
        connection.execute(
            f"CREATE DATABASE {name} TEMPLATE {installation} STRATEGY file_copy".encode()
        )
    return name


def count(way: Way, database: str, prefix: str, requests: int) -> int:
    """Instructions per request."""
    small = (REQUEST_BODY, orders(1).encode())
    body = orders(way.request_bytes).encode() if way.request_bytes > 1 else REQUEST_BODY
    full_size = (body, orders(way.response_bytes).encode())
    has_extension = database.startswith("extension")
    with psycopg.connect(
        dbname=database, user="counted", options=way.options, autocommit=True
    ) as connection:
        for number in range(-WARM_UP, requests):
            if number == 0:
                connection.execute("SELECT pg_postmaster_start_time()")
            bodies = small if number < -FULL_SIZE_WARM_UP else full_size
            user = USERS[number % len(USERS)]
            way.send(connection, Request(user, new_key(), *bodies, has_extension))
        connection.execute("SELECT pg_conf_load_time()")
        return total_of(f"{prefix}.{connection.info.backend_pid}.1") // requests


def installations_of(way: Way) -> list[str]:
    """SQL by hand would pay for the trigger of the SQL-only installation."""
    return ["extension"] if way.send in (without_key, by_hand) else ["extension", "portable"]


def count_and_print(ways: list[Way], prefix: str, requests: int) -> Figures:
    # All copies come first, since the checkpoint of each would add to the counts of others.
    copies = [{name: copy_of(name) for name in installations_of(way)} for way in ways]
    print("| Thousand instructions in the server per request | extension | SQL-only |")
    print("| --- | --- | --- |")
    counts: Figures = {}
    with ThreadPoolExecutor(max_workers=2) as sessions:
        running = [
            {name: sessions.submit(count, way, own[name], prefix, requests) for name in own}
            for way, own in zip(ways, copies)
        ]
        for way, futures in zip(ways, running):
            own = counts[way.name] = {name: future.result() for name, future in futures.items()}
            extension, portable = own["extension"], own.get("portable", own["extension"])
            print(f"| {way.name} | {extension / 1000:,.0f} | {portable / 1000:,.0f} |", flush=True)
    return counts


def ratios_of(counts: Figures) -> dict[str, float]:
    """Multiples of SQL by hand, which depend less on the build of the server than counts do."""
    baseline = counts[BASELINE]["extension"]
    return {
        f"{way} ({installation})": value / baseline
        for way, own in counts.items()
        for installation, value in own.items()
    }


def main() -> None:
    prefix, requests, pattern = sys.argv[1], int(sys.argv[2]), sys.argv[3]
    task = sys.argv[4] if len(sys.argv) > 4 else None
    ways = [way for way in WAYS if re.search(pattern, way.name) or (task and way.name == BASELINE)]
    counts = count_and_print(ways, prefix, requests)
    with psycopg.connect(dbname="postgres") as connection:
        server = records.name_of_server(connection.info.server_version)
    if task == "record":
        records.write(RECORD, server, ratios_of(counts))
    elif task == "check" and not records.check(RECORD, server, ratios_of(counts)):
        sys.exit("If the new cost is intended, run: tests/bench/instructions.sh record")


if __name__ == "__main__":
    main()
