#!/usr/bin/python3
"""Measures what a key costs in Django and FastAPI: the CPU time of the service and PostgreSQL.

Each way has a process of its own, and they take turns in short bursts. Prints a line per way.
Called by run.py, with libpq's variables: python_packages.py SECONDS
"""
import contextlib
import http.client
import json
import os
import socket
import statistics
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import psycopg

CONNECTIONS = 8
BURST = 0.25  # seconds
WAYS = ["no key", "no key, in a transaction", "pg_idempotency", "pg_idempotency, own commits"]
SERVERS = {
    "Django": ["--threads", str(CONNECTIONS), "python_services:django_app()"],
    "FastAPI": ["--worker-class", "uvicorn.workers.UvicornWorker", "python_services:fastapi_app()"],
}


@dataclass
class Service:
    pid: int
    port: int
    costs: list[float] = field(default_factory=list)  # microseconds per request, of each burst


@contextlib.contextmanager
def serving(framework: str, way: str) -> Iterator[Service]:
    environment = {**os.environ, "WAY": way, "PYTHONPATH": "client/python:tests/bench"}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = ["gunicorn", "--bind", f"fd://{listener.fileno()}", "--log-level", "error"]
        with subprocess.Popen(
            command + SERVERS[framework], env=environment, pass_fds=[listener.fileno()]
        ) as process:
            try:
                yield Service(process.pid, listener.getsockname()[1])
            finally:
                process.terminate()


def cpu_of(service: Service) -> float:
    """Returns the microseconds that its worker and all sessions of the server were on a CPU."""
    workers = Path(f"/proc/{service.pid}/task/{service.pid}/children").read_text().split()
    with psycopg.connect() as database:
        sessions = database.execute(
            "SELECT pid FROM pg_stat_activity"
            " WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
        ).fetchall()
    pids = [*workers, *(pid for (pid,) in sessions)]
    threads = [file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in threads) / 1000


def send_until(port: int, end: float) -> int:
    """Returns the number of requests."""
    requests = 0
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        while requests == 0 or time.monotonic() < end:
            key = "01890a5d-ac96-7" + str(uuid.uuid4())[15:]
            headers = {"Content-Type": "application/json", "Idempotency-Key": key}
            connection.request("POST", "/orders", b'{"sku":"A-1","quantity":2}', headers)
            response = connection.getresponse()
            body = response.read()
            if response.status != 201:
                sys.exit(f"unexpected response: {response.status} {body!r}")
            requests += 1
    return requests


def run_burst(service: Service) -> None:
    before = cpu_of(service)
    end = time.monotonic() + BURST
    with ThreadPoolExecutor(CONNECTIONS) as clients:
        counts = [clients.submit(send_until, service.port, end) for _ in range(CONNECTIONS)]
    service.costs.append((cpu_of(service) - before) / sum(count.result() for count in counts))


def measure(framework: str, seconds: float) -> None:
    with contextlib.ExitStack() as stack:
        services = [stack.enter_context(serving(framework, way)) for way in WAYS]
        for service in services:  # until it has started
            send_until(service.port, 0)
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for service in services:
                run_burst(service)
    # The first quarter does not count: connections are opened, and plans are made.
    costs = [service.costs[len(service.costs) // 4 :] for service in services]
    for way, own in zip(WAYS, costs):
        plain, in_transaction = (
            statistics.median(theirs / ours for theirs, ours in zip(other, own))
            for other in costs[:2]
        )
        result = {"way": way, "throughput": plain, "ofTransaction": in_transaction}
        print(json.dumps({"framework": framework, **result}), flush=True)


@contextlib.contextmanager
def deferred_foreign_key() -> Iterator[None]:
    """Each foreign key of Django is deferred, and the package checks those after each write."""
    with psycopg.connect(autocommit=True) as database:
        database.execute("CREATE TABLE owners (id integer PRIMARY KEY)")
        database.execute(
            "ALTER TABLE effects ADD owner integer REFERENCES owners INITIALLY DEFERRED"
        )
        yield
        database.execute("ALTER TABLE effects DROP owner; DROP TABLE owners")


if __name__ == "__main__":
    with deferred_foreign_key():
        measure("Django", float(sys.argv[1]))
    measure("FastAPI", float(sys.argv[1]))
