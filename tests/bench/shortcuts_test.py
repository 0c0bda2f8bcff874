"""The requests that libraries usually send take the shortcuts of the SQL-only installation.

A shortcut changes no result. So we rename a function that each slow path calls, which makes a
request fail if it takes that path.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator

import psycopg
import pytest

import instructions
from harness import running_cluster
from instructions import Connection, Request, closing, opening
from workload import REQUEST_BODY, USERS, new_key

# The function of each slow path, with members for open and for close that lead there.
SLOW_PATHS: dict[str, tuple[dict[str, object], dict[str, object]]] = {
    "idempotency_check_members": ({"replay_cookies": True}, {}),
    "idempotency_check_close": ({}, {"sqlstates": []}),
    "initcap": ({}, {"headers": {"vary": "Accept"}}),
}
USUAL_WAYS = [
    instructions.by_protocol,
    instructions.by_stage,
    instructions.with_own_commits,
    instructions.by_marking_first,
]


@pytest.fixture(scope="module")
def connection() -> Iterator[Connection]:
    with running_cluster() as cluster:
        subprocess.run(["migrations/migrate", "portable", cluster.conninfo], check=True)
        with psycopg.connect(cluster.conninfo, autocommit=True) as session:
            session.execute("CREATE TABLE effects (note text)")
            session.execute("INSERT INTO principals VALUES (%s)", [USERS[0]])
            for function in SLOW_PATHS:
                session.execute(f"ALTER FUNCTION {function} RENAME TO hidden_{function}".encode())
            yield session


def new_request() -> Request:
    return Request(USERS[0], new_key(), REQUEST_BODY, b'{"id": 1}', has_extension=False)


@pytest.mark.parametrize("send", USUAL_WAYS)
def test_usual_request_takes_no_slow_path(
    connection: Connection, send: Callable[[Connection, Request], None]
) -> None:
    request = new_request()
    try:
        send(connection, request)
    finally:
        connection.rollback()
    state = connection.execute("SELECT state FROM idempotency_keys WHERE key = %s", [request.key])
    assert state.fetchall() == [("completed",)]


@pytest.mark.parametrize("function", SLOW_PATHS)
def test_slow_path_would_be_noticed(connection: Connection, function: str) -> None:
    request, (for_open, for_close) = new_request(), SLOW_PATHS[function]
    with pytest.raises(psycopg.errors.UndefinedFunction, match=function), connection.transaction():
        opened = connection.execute(*opening(request, **for_open))
        connection.execute(*closing(request, opened, **for_close))
