"""One run of the benchmark: a new server and new services, which take turns in short bursts."""

import contextlib
import itertools
import statistics
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import load
import processes
import workload
from postgres import Database, Server
from services import NO_KEY, Service, node_modules, running_service
from tables import Column, Metric, Row, Setting, Table, Variant

CONNECTIONS = 8
# Seconds of load before a route of a service is measured. Node compiles for that long.
WARM_UP = {"Express": 6.0, "Django": 0.5, "FastAPI": 0.5, "Rails": 0.5}
WARM_UP_OF_CPP = 0.1

Cost = dict[Metric, float]  # of a request: seconds of CPU time, seconds of latency, bytes of WAL


class Cell(NamedTuple):
    times: float  # the cost without a key
    baseline: float


@dataclass
class Result:
    """Of one table in one run."""

    cells: dict[tuple[Row, Column], Cell]
    round_trips: dict[Variant, int]


@dataclass(frozen=True)
class Redis:
    pid: int
    socket: Path
    node_modules: Path  # with express-idempotency


class Run:
    def __init__(
        self, server: Server, redis: Redis, stack: contextlib.ExitStack, share_of_time: float
    ) -> None:
        self._server = server
        self._redis = redis
        self._stack = stack
        self._share_of_time = share_of_time
        self._services: dict[tuple[str, str, Database, bool], Service] = {}
        self._warm_routes: list[tuple[Service, str]] = []
        self._extension = server.new_database("extension", "extension")
        self._sql_only = server.new_database("sql_only", "SQL-only")
        self._django = server.new_database("django", "extension")
        self._django.execute(workload.DEFERRED_FOREIGN_KEYS)

    def measure(self, table: Table) -> Result:
        settings = dict.fromkeys(column.setting for column in table.columns)
        costs = {setting: self._take_turns(table, setting) for setting in settings}
        cells = {
            (row, column): compare(row, column.metric, costs[column.setting])
            for row, column in itertools.product(table.rows, table.columns)
        }
        round_trips = {}
        for variant in table.variants() if table.has_round_trips else []:
            service = self._service_of(variant, has_proxy=True)
            path = path_of(variant, table.columns[0].setting)
            round_trips[variant] = service.count_round_trips(path, variant.way != NO_KEY)
        return Result(cells, round_trips)

    def _take_turns(self, table: Table, setting: Setting) -> list[dict[Variant, Cost]]:
        """Returns the costs in each round. Noise that lasts for a round meets all variants."""
        variants = table.variants()
        self._start_services(variants, setting)
        self._server.set_synchronous_commit("on" if setting.waits_for_disk else "off")
        rounds: list[dict[Variant, Cost]] = []
        with self._untouched_tables(setting.untouched_keys):
            end = time.monotonic() + setting.seconds * self._share_of_time
            while len(rounds) < 2 or time.monotonic() < end:
                rounds.append({one: self._burst(one, setting, table.burst) for one in variants})
        return rounds[max(len(rounds) // 5, 1) :]  # the first ones make plans, and fill caches

    @contextlib.contextmanager
    def _untouched_tables(self, count: int) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for database in (self._extension, self._sql_only, self._django) if count else ():
                database.add_untouched_tables(count, "INITIALLY DEFERRED")
                stack.callback(database.drop_untouched_tables)
            yield

    def _database_of(self, variant: Variant) -> Database:
        if variant.is_sql_only:
            return self._sql_only
        return self._django if variant.library == "Django" else self._extension

    def _service_of(self, variant: Variant, has_proxy: bool) -> Service:
        return self._services[variant.library, variant.way, self._database_of(variant), has_proxy]

    def _start_services(self, variants: list[Variant], setting: Setting) -> None:
        """Each way has a process of its own, because a package can slow down the whole process."""
        has_proxy = setting.delay > 0
        connections = 1 if has_proxy else CONNECTIONS
        for variant in variants:
            key = (variant.library, variant.way, self._database_of(variant), has_proxy)
            if key not in self._services:
                starting = running_service(
                    *key,
                    connections,
                    NODE_PATH=f"{node_modules()}:{self._redis.node_modules}",
                    REDIS_SOCKET=str(self._redis.socket),
                )
                self._services[key] = self._stack.enter_context(starting)
        self._server.set_synchronous_commit("off")
        for variant in variants:
            service = self._service_of(variant, has_proxy)
            route = (service, path_of(variant, setting))
            if route in self._warm_routes:
                continue
            self._warm_routes.append(route)
            seconds = WARM_UP.get(variant.library, WARM_UP_OF_CPP) * self._share_of_time
            if has_proxy:
                seconds /= 2  # the delay outweighs what is left to compile
            with connected(service, variant, connections) as clients:
                load.keep_busy(clients, requests_of(variant, setting), seconds)
                self._check_that_keys_are_stored(variant, setting, clients[0])

    def _check_that_keys_are_stored(
        self, variant: Variant, setting: Setting, client: load.Connection
    ) -> None:
        """A service that ignored its keys would look cheap."""
        if variant.way in (NO_KEY, "express-idempotency"):
            return
        key = workload.new_key()
        client.ask(load.request(path_of(variant, setting), workload.USERS[0], key))
        stored = "SELECT count(*) FROM idempotency_keys WHERE key = %s"
        if self._database_of(variant).row(stored, key) != (1,):
            raise RuntimeError(f"{variant} has not stored its key")

    def _burst(self, variant: Variant, setting: Setting, seconds: float) -> Cost:
        service = self._service_of(variant, has_proxy=setting.delay > 0)
        if service.proxy:
            service.proxy.delay = setting.delay
        pids = [service.process.pid, self._server.pid]
        if variant.way == "express-idempotency":
            pids.append(self._redis.pid)
        requests = requests_of(variant, setting)
        with connected(service, variant, setting.clients) as clients:
            for client in clients:  # a first request also pays for the new connection
                client.ask(next(requests))
            wal_before = self._server.bytes_of_wal()
            cpu_before = processes.cpu_seconds(pids)
            latencies = load.keep_busy(clients, requests, seconds)
            cpu_after = processes.cpu_seconds(pids)
            wal = self._server.bytes_of_wal() - wal_before
        cpu = sum(after - cpu_before.get(pid, 0) for pid, after in cpu_after.items())
        count = len(latencies)
        return {"cpu": cpu / count, "latency": statistics.median(latencies), "wal": wal / count}


def path_of(variant: Variant, setting: Setting) -> str:
    return f"/{variant.mode}/{setting.handler}"


def requests_of(variant: Variant, setting: Setting) -> Iterator[bytes]:
    path = path_of(variant, setting)
    if variant.repeats_key:
        yield from itertools.repeat(load.request(path, workload.USERS[0], workload.new_key()))
    for user in itertools.cycle(workload.USERS[: setting.users]):
        key = None if variant.way == NO_KEY else workload.new_key()
        yield load.request(path, user, key)


@contextlib.contextmanager
def connected(service: Service, variant: Variant, count: int) -> Iterator[list[load.Connection]]:
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(service.connect(variant.status)) for _ in range(count)]


def compare(row: Row, metric: Metric, rounds: list[dict[Variant, Cost]]) -> Cell:
    pairs = [(costs[row.variant][metric], costs[row.baseline][metric]) for costs in rounds]
    return Cell(
        times=statistics.median(own / baseline for own, baseline in pairs),
        baseline=statistics.median(baseline for _, baseline in pairs),
    )
