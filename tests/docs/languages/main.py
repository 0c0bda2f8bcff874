"""Sends requests by the function in client/examples/languages, on one connection.

tests/docs/languages.sh says what the arguments are.
"""

import logging
import os
import sys
from typing import Any

import psycopg
from keyed_request import Request, Response, keyed_request
from psycopg.rows import dict_row
from psycopg_pool import ConnectionPool


def send(pool: ConnectionPool, key: str, statement: str, status: str, path: str) -> None:
    attempts = 0

    def handler(connection: psycopg.Connection[Any]) -> Response:
        nonlocal attempts
        attempts += 1
        connection.execute("INSERT INTO orders VALUES ('python')")
        try:
            if attempts == 1:
                connection.execute(statement)
        except psycopg.Error as error:
            if "wrapped" in statement:
                raise RuntimeError("wrapped") from error
            if "caught" not in statement:
                raise
        headers = {"content-type": "application/json", "Location": "/thanks", "Set-Cookie": "a=1"}
        if status == "200":
            return Response(200, {**headers, "content-type": "image/png"}, b"\x00\xff")
        return Response(int(status), headers, b'{"sku":"python"}')

    request = Request(os.environ["REQUEST_USER"], key, "orders.create", "POST", path, b"{}")
    try:
        response = keyed_request(pool.connection, request, handler)
    except Exception as error:
        response = Response(500, {}, str(error).encode())
    text = response.body.hex() if response.status == 200 else response.body.decode()
    print(response.status, response.headers, text, attempts)
    with pool.connection() as connection:
        connection.execute("INSERT INTO log VALUES (%s)", [response.status])


logging.getLogger("psycopg").setLevel(logging.ERROR)  # it warns of each lost connection
conninfo, *requests = sys.argv[1:]
with ConnectionPool(conninfo, min_size=1, kwargs={"row_factory": dict_row}) as pool:
    for start in range(0, len(requests), 4):
        send(pool, *requests[start : start + 4])
