"""Uses client/examples/stage_on_poco.cpp as a client would."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest
from http_servers_test import (
    ORDER,
    Build,
    Database,
    Service,
    build,
    count,
    database,
    host,
    key,
    library_flags,
    serving,
)

__all__ = ["build", "database", "host", "key", "library_flags"]  # fixtures


@pytest.fixture
def service(build: Build, host: str) -> Iterator[Service]:
    with serving(build("stage_on_poco.cpp"), host) as running:
        yield running


def test_retry_is_a_replay(service: Service, database: Database, key: str) -> None:
    first, retry = service.send(key, ORDER), service.send(key, ORDER)
    assert (first.status, first.is_replay, retry.is_replay) == (201, False, True)
    assert retry.content == first.content
    assert count(database) == 1


def test_handler_reads_its_path_parameter(service: Service, database: Database) -> None:
    database.execute("INSERT INTO orders VALUES ('a b', 1), ('a b', 2), ('c', 3)")
    assert service.send(None, None, "GET /products/a%20b/orders").body == b"2"
    assert service.send(None, None, "GET /products/orders").status == 404


@pytest.mark.parametrize(
    "rest", ["Content-Length: 99\r\n\r\n{}", "Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n"]
)
def test_body_that_breaks_off_spends_no_key(service: Service, key: str, rest: str) -> None:
    head = f"POST /orders HTTP/1.1\r\nAuthorization: Bearer secret\r\nIdempotency-Key: {key}\r\n"
    with socket.create_connection(("127.0.0.1", service.port)) as connection:
        connection.sendall((head + rest).encode())
        connection.shutdown(socket.SHUT_WR)
        assert connection.recv(100).startswith(b"HTTP/1.1 400")
    assert service.send(key, ORDER).status == 201
