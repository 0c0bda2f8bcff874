"""Stops each library's service as the manual shows, while a request with a key is unfinished.

Select services with -k.
"""

import base64
import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import urllib.parse
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import manual
import psycopg
import pytest
from client import Call, Request
from harness import wait_until
from script import script, sql
from stock_server import Shop, stock_server
from trial import new_key

Database = psycopg.Connection[tuple[Any, ...]]
Command = list[str | Path]

ROOT = manual.ROOT
APPS = ROOT / "tests/conformance/apps"
TIMEOUT = 120
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]  # these start faster
UVICORN = ["uvicorn", "--host=127.0.0.1", "--port=0"]
LISTENING = r"(?:http://127\.0\.0\.1:|started on port )([1-9]\d*)\s"

# While the table outage has a row, storing a response fails as it does during a restart.
OUTAGE = """
CREATE TABLE outage ();
GRANT SELECT ON outage TO shop_app;
CREATE FUNCTION fail_during_outage() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM public.outage) THEN
    RAISE cannot_connect_now;
  END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER fail_during_outage BEFORE UPDATE ON idempotency.idempotency_keys
FOR EACH ROW WHEN (abs(NEW.response_status) = 201) EXECUTE FUNCTION fail_during_outage();
"""
DJANGO_ON_ASGI = """
import protocol_django
from django.core.asgi import get_asgi_application

app = get_asgi_application()
"""
NODE_SERVICE = """
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const pool = new pg.Pool();
const protection = protect(pool, { principal: (req) => req.get('User'), atomic: false });
const app = express().use(express.json(), protection);
app.post('/own', async (req, res) => {
  await pool.query("INSERT INTO orders VALUES ('A')");
  res.status(201).json({});
});
const server = app.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
"""


def run(*command: str | Path) -> str:
    return subprocess.check_output(command, cwd=ROOT, stdin=subprocess.DEVNULL, text=True).strip()


def setting_of(server: str) -> str:
    settings: dict[str, str] = {row[0]: row[1] for row in manual.rows("shutdown-settings")}
    return settings[server]


def node(folder: Path) -> Command:
    modules = run("tests/support/node_modules.sh", os.environ.get("BUILD", "build"))
    (folder / "node_modules").symlink_to(modules)
    shutil.copytree(ROOT / "client/node", folder / "shop/node_modules/pg-idempotency")
    program = folder / "shop/service.mjs"
    program.write_text(NODE_SERVICE + manual.example("shutdown-node"))
    return ["node", program]


def python(framework: str, *server: str) -> Command:
    path = f"PYTHONPATH={ROOT}/client/python:{APPS}/common:{APPS}/{framework}"
    return ["env", path, sys.executable, "-B", "-m", *server]


def gunicorn(framework: str, threads: int, folder: Path) -> Command:
    options = "--bind=127.0.0.1:0", f"--threads={threads}", *setting_of("gunicorn").split()
    return python(framework, "gunicorn", *options, f"protocol_{framework}:app")


def fastapi_on_uvicorn(folder: Path) -> Command:
    return python("fastapi", *UVICORN, "protocol_fastapi:app")


def django_on_uvicorn(folder: Path) -> Command:
    (folder / "asgi.py").write_text(DJANGO_ON_ASGI)
    return python("django", *UVICORN, "asgi:app")


def puma(workers: int, folder: Path) -> Command:
    (folder / "puma.rb").write_text(setting_of("Puma"))
    return [
        *("env", f"RUBYLIB={ROOT}/client/ruby/lib", "DATABASE_URL=postgresql:///shop"),
        *("puma", "--bind=tcp://127.0.0.1:0", f"--workers={workers}", "--config=puma.rb"),
        APPS / "rails/protocol_rails.ru",
    ]


def go(folder: Path) -> Command:
    program = (APPS / "go/shutdown/main.go").read_text()
    assert "".join(manual.example("shutdown-go").split()) in "".join(program.split())
    build = '. "$1/toolchain.sh" && go -C "$1" build -race -o "$2" ./shutdown'
    run("bash", "-ec", build, "bash", APPS / "go", folder / "service")
    return [folder / "service"]


def built_java(folder: Path) -> Path:
    if not (folder / "java").exists():
        run(APPS / "java/build.sh", folder / "java")
    return folder / "java"


def servlet_container(name: str, folder: Path) -> Command:
    assert setting_of("Jetty") in (APPS / "java/Containers.java").read_text()
    built = built_java(folder)
    passwords = folder / "pgpass"  # the JDBC driver does not read PGPASSWORD
    passwords.touch(0o600)
    passwords.write_text("127.0.0.1:*:shop:shop_app:change-me\n")
    return [
        *("env", f"PGPASSFILE={passwords}", *JAVA, "-DstopAtShutdown=true"),
        *("-cp", f"{built}:{built}/*", "ProtocolService", name, str(folder)),
    ]


def spring_boot(folder: Path) -> Command:
    shop = folder / "spring"
    shutil.copytree(ROOT / "client/java/example", shop, ignore=shutil.ignore_patterns("target"))
    shutil.copy(ROOT / "client/java/tests/SlowContainer.java", shop / "src/main/java/shop")
    with (shop / "src/main/resources/application.properties").open("a") as properties:
        properties.write(setting_of("Spring Boot"))
    maven = "mvn", "--batch-mode", "--quiet", f"-Dmaven.repo.local={built_java(folder)}/repository"
    lock = Path.home() / ".m2/repository"  # as in build.sh
    run("flock", lock, *maven, "--file", shop, "compile", "dependency:copy-dependencies")
    return [
        *(*JAVA, "-cp", f"{shop}/target/classes:{shop}/target/dependency/*", "shop.Shop"),
        *("--server.port=0", "--spring.security.user.password=secret"),
        "--spring.flyway.enabled=false",
    ]


# Each function prepares a service in a folder, and returns the command that starts it.
SERVICES: dict[str, Callable[[Path], Command]] = {
    "node": node,
    "python_django": partial(gunicorn, "django", 1),
    "python_flask": partial(gunicorn, "flask", 4),
    "python_fastapi": fastapi_on_uvicorn,
    "python_django_asgi": django_on_uvicorn,
    "rails_single": partial(puma, 0),
    "rails_cluster": partial(puma, 1),
    "golang": go,  # because "-k go" would select Django too
    "java_tomcat": partial(servlet_container, "tomcat"),
    "java_jetty": partial(servlet_container, "jetty"),
    "java_spring": spring_boot,
}
# How long a service has to stay alive after SIGTERM. Containers wait a few seconds by themselves.
SECONDS_ALIVE = {"java_tomcat": 8, "java_jetty": 6}


class Service:
    """Starts a process when a request needs one, so a test's last process serves the next test."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.log = folder / f"{name}.log"
        self.command = SERVICES[name](folder)
        self.start()

    def start(self) -> None:
        self.was_terminated = False
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self.log.parent, stdout=log, stderr=log, start_new_session=True
            )

    def port(self) -> str | None:
        assert self.process.poll() is None, self.log.read_text()
        found = re.search(LISTENING, self.log.read_text())
        return found[1] if found else None

    def order(self, key: str, *more_headers: tuple[str, str]) -> Call:
        if self.was_terminated:
            self.kill()  # after a failed test, the process may still be running
            self.start()
        wait_until(self.port, "the service listens")
        headers = [
            ("Idempotency-Key", key),
            ("Content-Type", "application/json"),
            ("User", "7"),
            ("Authorization", "Basic " + base64.b64encode(b"user:secret").decode()),
            ("Script", script(sql("INSERT INTO orders VALUES ('A')"))),
            *more_headers,
        ]
        path = "/orders" if self.name == "java_spring" else "/own"
        url = urllib.parse.urlsplit(f"http://127.0.0.1:{self.port()}")
        return Call(url, Request(path, headers, b'{"sku": "A"}'), TIMEOUT)

    def begin_shutdown(self) -> None:
        """Gives the process time to exit too early. A slow machine cannot make this fail."""
        self.process.terminate()
        self.was_terminated = True
        with pytest.raises(subprocess.TimeoutExpired):
            self.process.wait(SECONDS_ALIVE.get(self.name, 1))

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Follows the production guide, and points libpq's variables at the database, as shop_app."""
    with stock_server() as server, pytest.MonkeyPatch.context() as patch:
        reader = Shop(server, tmp_path_factory.mktemp("reader"))
        reader.create_database()
        reader.shell("shop_owner", manual.example("setup-sql-only"))
        reader.psql("shop_owner", OUTAGE)
        variables = {"PGHOST": "127.0.0.1", "PGPORT": server.port, "PGDATABASE": "shop"}
        for name, value in (variables | {"PGUSER": "shop_app", "PGPASSWORD": "change-me"}).items():
            patch.setenv(name, value)
        yield


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("shutdown")


@pytest.fixture(scope="module", params=SERVICES)
def service(request: pytest.FixtureRequest, shop: None, folder: Path) -> Iterator[Service]:
    started = Service(request.param, folder)
    yield started
    started.kill()


@pytest.fixture(autouse=True)
def print_log(service: Service) -> Iterator[None]:
    """pytest shows this output if the test has failed."""
    yield
    print(service.log.read_text())


@pytest.fixture
def database(shop: None) -> Iterator[Database]:
    with psycopg.connect(user="shop_owner", autocommit=True) as connection:
        connection.execute("TRUNCATE orders, outage")
        yield connection


@contextlib.contextmanager
def blocked_order(
    service: Service, database: Database, key: str, *headers: tuple[str, str]
) -> Iterator[Call]:
    waiting = "SELECT 1 FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted"
    with database.transaction():
        database.execute("LOCK orders IN SHARE MODE")
        call = service.order(key, *headers)
        wait_until(
            lambda: call.has_response() or database.execute(waiting).fetchone(), "the handler waits"
        )
        assert not call.has_response(), service.log.read_text()
        yield call


def expect_exit_and_replay(service: Service, database: Database, key: str) -> None:
    service.process.wait(TIMEOUT)
    log = service.log.read_text()
    retry = service.order(key).response()
    assert (retry.status, retry.is_replay) == (201, True), log
    assert database.execute("SELECT count(*) FROM orders").fetchone() == (1,)


def test_waiting_client_gets_its_response(service: Service, database: Database) -> None:
    """The services in Java pause, so a response that is left in the container's buffer is lost."""
    key = new_key()
    with blocked_order(service, database, key, ("Pause-After-Filter", "2000")) as call:
        service.begin_shutdown()
    assert call.response().status == 201
    expect_exit_and_replay(service, database, key)


def test_handler_finishes_after_a_hang_up(service: Service, database: Database) -> None:
    key = new_key()
    with blocked_order(service, database, key) as call:
        call.reset()
        service.begin_shutdown()
    expect_exit_and_replay(service, database, key)


def test_response_is_stored_in_the_background(service: Service, database: Database) -> None:
    key = new_key()
    database.execute("INSERT INTO outage DEFAULT VALUES")
    assert service.order(key).response().status == 201
    service.begin_shutdown()
    database.execute("DELETE FROM outage")
    expect_exit_and_replay(service, database, key)
