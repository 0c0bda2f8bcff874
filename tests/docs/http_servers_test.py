"""Builds the C++ example services on an installed library, and uses them as a client would."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import cache
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

import psycopg
import pytest
from harness import running_cluster, wait_until

ROOT = Path(__file__).resolve().parents[2]
EXAMPLES = ROOT / "client/examples"
# Neither Debian nor conda-forge has oat++, so it is tested only if OATPP names its prefix.
WITH_GLUE = "existing_oatpp.cpp" if "OATPP" in os.environ else "existing_pistache.cpp"
ORDER = '{"sku":"A-1","quantity":2}'
BAD_ORDER = '{"sku":"A-1","quantity":"many"}'
PRINCIPAL = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"  # the user of hello.cpp
Database = psycopg.Connection[tuple[Any, ...]]


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def is_replay(self) -> bool:
        return self.headers.get("idempotent-replay") == "true"

    @property
    def problem(self) -> tuple[int, str]:
        assert self.headers["content-type"] == "application/problem+json"
        return self.status, json.loads(self.body)["code"]

    @property
    def content(self) -> tuple[int, str | None, object]:
        """What a key must not change. PostgreSQL can respell JSON."""
        kind = self.headers.get("content-type")
        return self.status, kind, json.loads(self.body) if kind == "application/json" else self.body


class Service(NamedTuple):
    port: int
    process: subprocess.Popen[bytes]
    token: str

    def begin(self, key: str | None, body: str | None, route: str) -> HTTPConnection:
        """Sends a request. Without a body it has no Content-Length, as with curl."""
        connection = HTTPConnection("127.0.0.1", self.port)
        method, target = route.split()
        connection.putrequest(method, target)
        connection.putheader("User", "ann")
        connection.putheader("Authorization", f"Bearer {self.token}")
        if key is not None:
            connection.putheader("Idempotency-Key", key)
        if body is not None:
            connection.putheader("Content-Type", "application/json")
            connection.putheader("Content-Length", str(len(body)))
        connection.endheaders(None if body is None else body.encode())
        return connection

    def send(self, key: str | None, body: str | None = ORDER, route: str = "POST /orders") -> Reply:
        return reply_on(self.begin(key, body, route))


class Program(NamedTuple):
    command: list[str]
    port: int
    token: str = "secret"
    route: str = "POST /orders"


Build = Callable[[str], Program]


def reply_on(connection: HTTPConnection) -> Reply:
    with closing(connection):
        response = connection.getresponse()
        headers = {name.lower(): value for name, value in response.getheaders()}
        assert len(headers) == len(response.getheaders()), "a header was sent twice"
        return Reply(response.status, headers, response.read())


def run(*command: str | Path, **environment: str) -> str:
    return subprocess.check_output(command, text=True, cwd=ROOT, env=os.environ | environment)


def count(database: Database, rows: str = "orders") -> int:
    [(number,)] = database.execute(f"SELECT count(*) FROM {rows}").fetchall()
    return int(number)


def free_port() -> int:
    return int(run("bash", "-c", ". tests/support/lib.sh && free_port"))


@pytest.fixture(scope="module")
def host() -> Iterator[str]:
    with running_cluster() as cluster:
        with connect(cluster.folder, "postgres") as server:
            server.execute("CREATE DATABASE shop")
        run("migrations/migrate", "up", f"{cluster.conninfo} dbname=shop")
        yield cluster.folder


def connect(host: str, name: str = "shop") -> Database:
    return psycopg.connect(host=host, port=5432, user="postgres", dbname=name, autocommit=True)


@pytest.fixture(autouse=True)
def database(host: str) -> Iterator[Database]:
    with connect(host) as connection:
        connection.execute("DROP TABLE IF EXISTS orders")
        connection.execute("CREATE TABLE orders (sku text NOT NULL, quantity integer NOT NULL)")
        yield connection


@pytest.fixture
def key() -> str:
    return f"order-{uuid.uuid4()}"


@pytest.fixture(scope="module")
def library_flags(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Installs the library that make has built, as install_library in lib.sh does."""
    root = tmp_path_factory.mktemp("root")
    run("cmake", "--install", os.environ.get("BUILD", "build"), DESTDIR=str(root))
    [folder] = root.rglob("pkgconfig")
    return flags_of("idempotency libpq", PKG_CONFIG_PATH=str(folder))


def flags_of(packages: str, **environment: str) -> list[str]:
    return shlex.split(run("pkg-config", "--cflags", "--libs", packages, **environment))


def flags_of_oatpp(prefix: Path) -> list[str]:
    """oat++ has no file for pkg-config."""
    [headers] = prefix.glob("include/oatpp-1.3.*/oatpp")
    [library] = prefix.glob("lib*/oatpp-1.3.*/liboatpp.a")
    return ["-isystem", str(headers), str(library)]


def flags_of_server(example: str) -> list[str]:
    if example == "existing_oatpp.cpp":
        return flags_of_oatpp(Path(os.environ["OATPP"]))
    if example == "existing_pistache.cpp":
        run("tests/support/packages.sh", "libpistache-dev")
        return [*flags_of("libpistache"), "-Wno-template-body"]
    if example == "stage_on_poco.cpp":
        run("tests/support/packages.sh", "libpoco-dev")
        return ["-lPocoNet", "-lPocoFoundation"]
    if example == "other_server.cpp":
        run("tests/support/packages.sh", "libpoco-dev", "libpqxx-dev")
        # libpqxx 6 includes <ciso646>, which warns of itself.
        return [*flags_of("libpqxx"), "-Wno-cpp", "-lPocoNet", "-lPocoFoundation"]
    run("tests/support/packages.sh", "libcpp-httplib-dev")
    return flags_of("cpp-httplib")


@pytest.fixture(scope="module")
def build(library_flags: list[str], tmp_path_factory: pytest.TempPathFactory) -> Build:
    """Compiles each example once. Its port comes from the environment, so it can run twice."""

    @cache
    def compiled(example: str) -> str:
        source = tmp_path_factory.mktemp("example") / example
        port = 'static_cast<unsigned short>(std::stoi(std::getenv("PORT")))'
        text = (EXAMPLES / example).read_text()
        source.write_text(re.sub(r'"127.0.0.1(", \d+|:8080")', f'"127.0.0.1", {port}', text))
        program, flags = source.with_suffix(""), library_flags + flags_of_server(example)
        run("g++", "-std=c++23", "-Wall", "-Wextra", "-Werror", source, "-o", program, *flags)
        return str(program)

    return lambda example: Program([compiled(example)], free_port())


@contextmanager
def serving(program: Program, host: str) -> Iterator[Service]:
    libpq = {"PGHOST": host, "PGPORT": "5432", "PGUSER": "postgres", "PGDATABASE": "shop"}
    environment = os.environ | libpq | {"PORT": str(program.port)}
    with subprocess.Popen(program.command, env=environment) as process:
        try:
            wait_until(
                lambda: process.poll() is not None or is_listening(program.port),
                "the program listens",
            )
            assert process.poll() is None
            yield Service(program.port, process, program.token)
        finally:
            process.kill()


def wait_for_blocked_handler(database: Database) -> None:
    waiting = "pg_locks WHERE relation = 'orders'::regclass AND NOT granted"
    wait_until(lambda: count(database, waiting), "the handler waits for the table")


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def httplib(build: Build, host: str) -> Iterator[Service]:
    with serving(build("existing.cpp"), host) as service:
        yield service


@pytest.fixture(scope="module")
def service(build: Build, host: str) -> Iterator[Service]:
    with serving(build(WITH_GLUE), host) as started:
        yield started


# The examples that bring their own glue.


def test_retry_gets_the_first_response(service: Service, database: Database, key: str) -> None:
    first, retry = service.send(key), service.send(key)
    assert (first.is_replay, retry.is_replay, count(database)) == (False, True, 1)
    assert first.body == retry.body
    plain = service.send(None)
    assert plain.content == (201, "application/json", json.loads(ORDER))
    assert first.content == retry.content == plain.content
    assert first.headers["location"] == retry.headers["location"] == plain.headers["location"]


@pytest.mark.parametrize(
    "body, route", [(BAD_ORDER, "POST /orders"), (ORDER, "POST /orders?a=1")], ids=["body", "query"]
)
def test_another_request_with_the_key_is_refused(
    service: Service, database: Database, key: str, body: str, route: str
) -> None:
    assert service.send(key).status == 201
    assert service.send(key, body, route).problem == (422, "idempotency_key_reuse")
    assert count(database) == 1


def eight_copies(service: Service, database: Database, key: str | None) -> list[Reply]:
    """No handler can finish before all copies have been sent."""
    with database.transaction():
        database.execute("LOCK orders")
        connections = [service.begin(key, ORDER, "POST /orders") for _ in range(8)]
        wait_for_blocked_handler(database)
    return [reply_on(connection) for connection in connections]


def test_eight_copies_write_one_row(service: Service, database: Database, key: str) -> None:
    replies = eight_copies(service, database, key)
    # On a slow machine, a copy can reach the limit of its wait, and is told to retry.
    for late in [reply for reply in replies if reply.status == 409]:
        assert late.problem == (409, "request_in_progress")
    replies = [service.send(key) if reply.status == 409 else reply for reply in replies]
    assert (sum(reply.is_replay for reply in replies), count(database)) == (7, 1)
    plain = eight_copies(service, database, None)
    assert count(database) == 1 + 8
    assert [reply.content for reply in replies] == [reply.content for reply in plain]


def test_delete_without_a_body_replays(service: Service, database: Database, key: str) -> None:
    def order_and_delete(key: str | None) -> Reply:
        service.send(None)
        return service.send(key, None, "DELETE /orders/A-1")

    plain, first = order_and_delete(None), order_and_delete(key)
    assert (plain.status, count(database)) == (204, 0)
    retry = order_and_delete(key)
    assert (retry.is_replay, count(database)) == (True, 1)
    assert first.content == retry.content == plain.content


def test_body_in_chunks_is_the_same_request(service: Service, key: str) -> None:
    def send_in_chunks(headers: dict[str, str]) -> Reply:
        connection = HTTPConnection("127.0.0.1", service.port)
        headers = headers | {"User": "ann", "Content-Type": "application/json"}
        connection.request("POST", "/orders", [ORDER[:9].encode(), ORDER[9:].encode()], headers)
        return reply_on(connection)

    plain, first = send_in_chunks({}), send_in_chunks({"Idempotency-Key": key})
    retry = service.send(key)
    assert (plain.status, retry.is_replay) == (201, True)
    assert first.content == retry.content == plain.content


def test_thrown_400_replays(service: Service, key: str) -> None:
    plain, first, retry = [service.send(each, BAD_ORDER) for each in (None, key, key)]
    assert (plain.status, first.is_replay, retry.is_replay) == (400, False, True)
    assert b"Send a sku and a quantity." in plain.body
    assert first.content == retry.content == plain.content


def test_thrown_429_frees_the_key(service: Service, database: Database, key: str) -> None:
    database.execute("INSERT INTO orders SELECT 'B-2', 1 FROM generate_series(1, 1000)")
    plain, first = service.send(None), service.send(key)
    assert plain.status == 429
    assert first.content == plain.content
    database.execute("DELETE FROM orders")
    retry = service.send(key)
    assert (retry.status, retry.is_replay, count(database)) == (201, False, 1)


def fail_and_retry(service: Service, database: Database, key: str) -> None:
    database.execute("ALTER TABLE orders RENAME TO missing")
    plain, first = service.send(None), service.send(key)
    database.execute("ALTER TABLE missing RENAME TO orders")
    assert plain.status == 500
    assert first.content == plain.content
    assert service.send(key).problem == (409, "outcome_unknown")
    assert count(database) == 0
    assert service.send(None).status == 201


def test_another_exception_is_an_unknown_outcome(
    service: Service, database: Database, key: str
) -> None:
    fail_and_retry(service, database, key)


def test_request_without_a_key_is_left_alone(service: Service, database: Database) -> None:
    keys = count(database, "idempotency_keys")
    for reply in service.send(None), service.send(None):
        assert (reply.status, reply.body) == (201, ORDER.encode())
        of_the_server = {"connection", "content-length", "server"}
        assert reply.headers.keys() - of_the_server == {"content-type", "location"}
    assert (count(database), count(database, "idempotency_keys")) == (2, keys)


# The error handler of existing.cpp, on cpp-httplib.


def test_error_handler_leaves_problems_alone(
    httplib: Service, database: Database, key: str
) -> None:
    fail_and_retry(httplib, database, key)


def test_error_handler_makes_its_page_for_a_replay(httplib: Service, key: str) -> None:
    plain, first, retry = [httplib.send(each, BAD_ORDER) for each in (None, key, key)]
    assert plain.content == (400, "text/html", b"<h1>Error 400</h1>")
    assert retry.is_replay
    assert first.content == retry.content == plain.content


# Shutdown.


@pytest.fixture(
    params=["hello.cpp", "existing.cpp", WITH_GLUE, "other_server.cpp", "httplib", "beast"]
)
def program(request: pytest.FixtureRequest, build: Build, database: Database) -> Program:
    """Each example with its tables, and the orders server on each of its HTTP libraries."""
    database.execute("INSERT INTO principals (id) VALUES (%s) ON CONFLICT DO NOTHING", [PRINCIPAL])
    if request.param == "other_server.cpp":
        database.execute("DROP TABLE orders; CREATE TABLE orders (id serial, item text)")
    if request.param.endswith(".cpp"):
        return build(request.param)
    database.execute("DROP TABLE IF EXISTS orders, tokens, notes")
    database.execute((EXAMPLES / "orders/schema.sql").read_bytes())
    server, port = ROOT / os.environ.get("BUILD", "build") / "orders_server", free_port()
    options = ["--conninfo", "", "--listen", f"127.0.0.1:{port}", "--http", request.param]
    return Program([str(server), *options], port, PRINCIPAL, "POST /api/v1/orders")


def uuid7() -> str:
    """A key that each example takes, whatever its key format."""
    return "01890a5d-ac96-7" + str(uuid.uuid4())[15:]


def takes_requests(service: Service, route: str) -> bool:
    try:
        return service.send("not a key", ORDER, route).status != 503
    except ConnectionError:
        return False


@pytest.mark.parametrize("client_waits", [True, False], ids=["client waits", "client hangs up"])
def test_sigterm_lets_a_running_request_finish(
    program: Program, host: str, database: Database, client_waits: bool
) -> None:
    key = uuid7()
    with serving(program, host) as service:
        with database.transaction():
            database.execute("LOCK orders")
            running = service.begin(key, ORDER, program.route)
            wait_for_blocked_handler(database)
            if not client_waits:
                running.close()
            service.process.terminate()
            wait_until(lambda: not takes_requests(service, program.route), "requests are refused")
            service.process.terminate()  # an impatient operator
        first = reply_on(running) if client_waits else None
        assert service.process.wait(timeout=60) == 0
    with serving(program, host) as restarted:
        retry = restarted.send(key, ORDER, program.route)
    assert (retry.status, retry.is_replay, count(database)) == (201, True, 1)
    assert first is None or (first.status, first.body) == (201, retry.body)


def test_idle_connection_does_not_prevent_the_exit(program: Program, host: str) -> None:
    with serving(program, host) as service:
        with closing(service.begin(uuid7(), ORDER, program.route)) as idle:
            idle.getresponse().read()
            service.process.terminate()
            assert service.process.wait(timeout=60) == 0


# The story of make demo, on a busy machine.


@pytest.mark.parametrize(
    "delay",
    [
        'case "$*" in */slow.body*) touch "$0.met" ;; *) ! rm "$0.met" 2>&- || sleep 2 ;; esac',
        'case "$*" in */one.body* | */two.body*) set -- -H Demo-Behaviour:sleep=1000 "$@" ;; esac',
    ],
    ids=["the retry starts late", "two calls at once are slow"],
)
def test_demo_passes_although(delay: str, tmp_path: Path) -> None:
    curl = tmp_path / "curl"
    curl.write_text(f'#!/bin/sh\n{delay}\nexec "{shutil.which("curl")}" "$@"\n')
    curl.chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    # With a terminal, the demo would go on to serve the shop.
    subprocess.run([EXAMPLES / "demo.sh"], stdin=subprocess.DEVNULL, env=environment, check=True)
