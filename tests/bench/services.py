"""Starts the services in apps/.

Each has the routes POST /transaction/HANDLER and, except in C++, Go, Java, Flask and FastAPI,
/autocommit/HANDLER. It gets these variables, and those of libpq:

    LIBRARY      a name of command_of(), which chooses the driver
    WAY          "no key" for the service without our library, or how it handles keys
    HANDLERS     a file with the handlers of workload.py, as JSON
    CONNECTIONS  the size of its pool, and the number of its threads
    SQL_...      the statements of a way that uses no library

We compare each request with its baseline: the same handler and driver, without an idempotency
library. The handlers use plain SQL, because an ORM would slow the baseline down and make a key look
cheaper.

These handlers run in a transaction:

- Stage: cpp-httplib with libpq, whose statements are prepared and pipelined
- libpqxx: cpp-httplib, and exec with quoted values
- AtMostOnce: the same libpqxx handler. Only our own statements use our Pool.
- Go: net/http with database/sql and pgx, which prepares statements
- Java: Tomcat with JDBC and HikariCP, which prepares statements. A proxy leads from TCP to the
  server's socket.
- Flask: Gunicorn with threads, and SQLAlchemy with psycopg 3
- FastAPI: Uvicorn, and SQLAlchemy with asyncpg

And these in autocommit:

- Express: node-postgres with parameters
- Django: Gunicorn with threads and psycopg 3, with deferred foreign keys as Django makes them
- Rails: Puma, and Active Record with prepared statements
- The functions to copy: Express with postgres.js, and Django with psycopg 3, both prepared

The alternatives get every advantage that we know of. Handwritten statements are prepared, and share
the round trips of BEGIN and COMMIT. Redis does not write to disk, and django-idempotency-key runs
without its lock. Because a service that ignored keys would win, each service must first show that a
retry does not write again.

"SQL by hand, on our table" deletes an expired key, inserts the new key, and updates it with the
response. The same C++ code calls idempotency_begin and idempotency_complete, and neither variant
reads the stored response back. Both convert the response with a cast, and in a further row with the
extension's idempotency_jsonb. Requests come from 100 of 5,100 principals (owners of keys), so that
foreign key checks use an index, as they would in production. instructions.sh has as many
principals, and connects as a service's role, because a superuser skips privilege checks.
"""

import contextlib
import dataclasses
import functools
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import load
import processes
import workload
from postgres import ROOT, Database, Server, output_of

sys.path += [str(ROOT / "tests/conformance/protocol"), str(ROOT / "tests/support")]
from harness import Wait  # noqa: E402
from proxy import Proxy  # noqa: E402

APPS = ROOT / "tests/bench/apps"
BUILD = ROOT / os.environ.get("BUILD", "build")
OPTIMIZED_BUILD = BUILD / "optimized"  # the tests compile C++ without optimization
GO_SERVICE = BUILD / "tests/bench_service_go"
JAVA_SERVICE = BUILD / "tests/bench_service_java"
NO_KEY = "no key"


def command_of(library: str, connections: int, python: str, programs: Path) -> list[str]:
    gunicorn = [python, "-m", "gunicorn", "--bind=127.0.0.1:0", "--keep-alive=120"]
    gunicorn.append("--no-control-socket")
    wsgi = [*gunicorn, "--worker-class=gthread", f"--threads={connections}"]
    django = [*wsgi, "bench_django"]
    express = ["node", f"{APPS}/express.cjs"]
    return {
        "libpq": [f"{programs}/tests/bench_service", "libpq"],
        "libpqxx": [f"{programs}/tests/bench_service", "libpqxx"],
        "Go": [str(GO_SERVICE)],
        "Java": ["java", "-cp", f"{JAVA_SERVICE}:{JAVA_SERVICE}/*", "BenchService"],
        "Express": express,
        "postgres.js": express,
        "Django": django,
        "Django with psycopg 2": django,
        "Django with nothing prepared": django,
        "psycopg": django,
        "Flask": [*wsgi, "bench_flask"],
        "FastAPI": [*gunicorn, "--worker-class=uvicorn.workers.UvicornWorker", "bench_fastapi:app"],
        "Rails": [
            *("puma", "--bind=tcp://127.0.0.1:0", "--environment=production"),
            *(f"--threads={connections}:{connections}", f"{APPS}/rails.ru"),
        ],
    }[library]


def go(*arguments: str | Path) -> str:
    """Runs go in the module of the conformance tests, which pins the toolchain and the driver."""
    module = "tests/conformance/apps/go"
    script = f'. {module}/toolchain.sh >&2; go -C {module} "$@"'
    return output_of("bash", "-e", "-c", script, "go", *arguments)


def build_go_service() -> None:
    go("build", "-o", GO_SERVICE, APPS / "service.go")


def build_java_service() -> None:
    """The conformance tests' build has our package, the container, the pool and the driver."""
    shutil.rmtree(JAVA_SERVICE, ignore_errors=True)
    output_of("tests/conformance/apps/java/build.sh", JAVA_SERVICE)
    options = ["-Xlint:all", "-Werror", "-d", f"{JAVA_SERVICE}", "-cp", f"{JAVA_SERVICE}/*"]
    output_of("javac", *options, APPS / "BenchService.java")


def build_service(library: str) -> None:
    """Compiles it, if its language needs that. Those in C++ go into OPTIMIZED_BUILD."""
    if library == "Go":
        build_go_service()
    elif library == "Java":
        build_java_service()
    elif library in ("libpq", "libpqxx"):
        options = [f"BUILD={OPTIMIZED_BUILD}", "BUILD_TYPE=", "TESTS=ON", "TARGET=bench_service"]
        output_of("make", "library", *options)


@functools.cache
def node_modules() -> str:
    return output_of("tests/support/node_modules.sh", BUILD)


@dataclasses.dataclass
class Service:
    process: subprocess.Popen[bytes]
    log: Path
    proxy: Proxy | None

    @functools.cached_property
    def port(self) -> int:
        """Waits until the service listens."""
        pattern = re.compile(r"listening (?:on|at:) http://127\.0\.0\.1:(\d+)\s", re.IGNORECASE)
        wait = Wait("the service has started")
        while not (found := pattern.search(self.log.read_text())):
            if self.process.poll() is not None:
                raise RuntimeError("a service did not start")
            wait.pause(0.05)
        return int(found[1])

    def connect(self) -> contextlib.closing[load.Connection]:
        return contextlib.closing(load.Connection(self.port))

    def send(self, path: str, has_key: bool) -> None:
        key = workload.new_key() if has_key else None
        with self.connect() as connection:
            connection.ask(load.request(path, workload.USERS[0], key))

    def protocol_calls(self, path: str) -> list[bytes]:
        """The texts with which a request calls idempotency_open and idempotency_close."""
        assert self.proxy
        self.proxy.watch()
        self.send(path, has_key=True)
        return re.findall(rb"idempotency_(?:open|close)\([^\0]*", b"".join(self.proxy.sent))

    def count_round_trips(self, path: str, has_key: bool) -> int:
        """Uses a warm request, because the first one also connects and prepares statements."""
        assert self.proxy
        # A service that sends twice without waiting must not get a reply in between by chance.
        self.proxy.may_reply = lambda: processes.is_asleep(self.process.pid)
        counts: list[int] = []
        while len(counts) < 3 or len(set(counts[-3:])) > 1 and len(counts) < 25:
            before = self.proxy.round_trips
            self.send(path, has_key)
            counts.append(self.proxy.round_trips - before)
        self.proxy.may_reply = lambda: True
        return statistics.mode(counts[-3:])

    def count_waits_for_disk(self, server: Server, path: str, has_key: bool) -> int:
        """The server has to be holding commits."""
        count = 0
        with ThreadPoolExecutor() as threads:
            request = threads.submit(self.send, path, has_key)
            wait = Wait("the response arrives")
            while not request.done():
                count += server.release_commit()
                wait.pause(0.001)
        request.result()
        return count


@contextlib.contextmanager
def running_service(
    library: str,
    way: str,
    database: Database,
    has_proxy: bool,
    connections: int,
    python: str = "python3",
    variables: dict[str, str] | None = None,
    wrapper: Sequence[str] = (),
    programs: Path = BUILD,
    options: Sequence[str] = (),
) -> Iterator[Service]:
    """It does not wait for the service, so that several can start at once.

    The wrapper is a command that runs the service, such as valgrind. The services in C++ come
    from the build folder programs. The options go to the service's program, such as node.
    """
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        proxy, host = None, str(database.host)
        if library == "Java":  # JDBC has no Unix sockets, and our servers have nothing else
            proxy, host = Proxy(host, 5432), "127.0.0.1"
        elif has_proxy:
            proxy, host = Proxy(host, 5432, folder=str(folder)), str(folder)
        if proxy:
            stack.callback(proxy.close)
        handlers = folder / "handlers.json"
        handlers.write_text(json.dumps([dataclasses.asdict(one) for one in workload.HANDLERS]))
        environment = {
            **os.environ,
            **workload.STATEMENTS_OF_WAYS.get(way, {}),
            "IDEMPOTENCY_SECRET": (ROOT / "tests/support/secrets.txt").read_text(),
            "LIBRARY": library,
            "WAY": way,
            "HANDLERS": str(handlers),
            "CONNECTIONS": str(connections),
            "PGHOST": host,
            "PGPORT": str(proxy.port if proxy else 5432),
            "PGUSER": "service",
            "PGDATABASE": database.name,
            "NODE_ENV": "production",
            "NODE_PATH": node_modules(),
            "PYTHONPATH": f"{ROOT}/client/python:{ROOT}/client/examples/languages:{APPS}",
            "RUBYLIB": f"{ROOT}/client/ruby/lib",
            **(variables or {}),
        }
        log = folder / "log"
        with log.open("w") as output:
            program, *arguments = command_of(library, connections, python, programs)
            command = [*wrapper, program, *options, *arguments]
            process = subprocess.Popen(
                command, cwd=folder, env=environment, stdout=output, stderr=output
            )
        try:
            yield Service(process, log, proxy)
        except Exception as error:
            if re.search("error|exception", log.read_text(), re.IGNORECASE):
                error.add_note(f"The log of {library}, {way}:\n{log.read_text()[-3000:]}")
            raise
        finally:
            processes.kill_family(process)
