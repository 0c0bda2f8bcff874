"""One run of the benchmark: a new server and new services, which take turns in short bursts.

services.py describes what is compared, and run.py how often.

Each run starts a new PostgreSQL server, and one process per library and mode. Replays and requests
without a key go to a process that also receives new keys. Each variant is warmed up separately,
because Node only optimizes code that has run.

A machine's speed drifts, so a run consists of rounds, in which each variant gets a 0.15 second
burst of requests. We compare each burst with the baseline's burst from the same round. The run's
factor is the median of these ratios, and its added time is the median of the differences.

One burst can affect the next through the CPU caches. We therefore shuffle the order in every round,
and precede each burst with 0.03 seconds of unmeasured load.

We measure CPU time with four clients and synchronous_commit = off. Disk waits also use CPU time,
which would favour us: an autocommit handler waits three times without a key, but only once inside
our transaction. We measure latency with one client, synchronous commits, and a proxy that adds the
network delay. A slower disk lowers an autocommit handler's latency factor, because its baseline
waits more often.

PostgreSQL and Redis share one CPU, and the services and the client share another. When run as root,
the benchmark reserves huge pages for PostgreSQL. Without them, a key costs more.
"""

import contextlib
import itertools
import random
import statistics
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import load
import processes
import workload
from postgres import Database, Server
from services import Service, running_service
from tables import Figure, Metric, Setting, Variant

BURST = 0.15  # seconds until the next variant has its turn
LEAD_IN = 0.03  # seconds of load before each burst, while the caches fill. They do not count.
WARM_UP = 0.3  # seconds of load before a variant is measured
WARM_UP_OF_NODE = 6.0  # it compiles for that long

Cost = dict[Metric, float]  # of a request. Times are seconds.


class Result(NamedTuple):
    times: float  # the cost without a key
    added: float  # to the cost without a key
    baseline: float


@dataclass(frozen=True)
class Dependencies:
    """What the services need beyond the packages of the tests."""

    python: str
    redis_pid: int
    variables: dict[str, str]


class Run:
    def __init__(
        self,
        server: Server,
        needs: Dependencies,
        stack: contextlib.ExitStack,
        is_trial: bool,
        seed: int,
    ) -> None:
        self._server = server
        self._needs = needs
        self._stack = stack
        self._is_trial = is_trial
        self._random = random.Random(seed)
        self._databases: dict[str, Database] = {}
        self._services: dict[tuple[str, str, Database, bool, bool], Service] = {}
        self._warm: set[tuple[Variant, int]] = set()  # with the pid of the variant's service

    def measure(self, figures: list[Figure]) -> dict[Figure, Result]:
        results: dict[Figure, Result] = {}
        for setting in dict.fromkeys(figure.setting for figure in figures):
            chosen = [figure for figure in figures if figure.setting == setting]
            rounds = self._take_turns(variants_of(chosen), setting)
            results |= {figure: compare(figure, rounds) for figure in chosen}
        return results

    def _take_turns(self, variants: list[Variant], setting: Setting) -> list[dict[Variant, Cost]]:
        """Returns the costs in each round. Noise that lasts for a round meets all variants."""
        self._server.configure("synchronous_commit", "on" if setting.waits_for_disk else "off")
        for variant in variants:
            self._warm_up(variant, setting)
            if variant.keys == "new":
                self._check_that_a_retry_does_not_write(variant, setting)
        return [
            {one: self._burst(one, setting, BURST) for one in self._shuffled(variants)}
            for _ in range(1 if self._is_trial else setting.rounds)
        ]

    def _shuffled(self, variants: list[Variant]) -> list[Variant]:
        """Returns a new order, because a burst can depend on the burst before it.

        The variants of a library stay together, so that each runs close to its baseline.
        """
        order = self._random.sample(variants, len(variants))
        libraries = [variant.library for variant in order]
        return sorted(order, key=lambda variant: libraries.index(variant.library))

    def _database_of(self, variant: Variant) -> Database:
        is_django = variant.library.startswith("Django")
        name = ("sql_only" if variant.is_sql_only else "extension") + ("_django" * is_django)
        if name not in self._databases:
            installation = "SQL-only" if variant.is_sql_only else "extension"
            self._databases[name] = self._server.new_database(name, installation)
            self._databases[name].execute(workload.MORE_PRINCIPALS)
            if is_django:
                self._databases[name].execute(workload.DEFERRED_FOREIGN_KEYS)
        return self._databases[name]

    def _service_of(self, variant: Variant, setting: Setting) -> Service:
        """Each way has a process of its own, because a package can slow down the whole process."""
        service = (variant.library, variant.way, self._database_of(variant), setting.delay > 0)
        key = (*service, variant.is_copy)
        if key not in self._services:
            needs = self._needs
            starting = running_service(*service, setting.clients, needs.python, needs.variables)
            self._services[key] = self._stack.enter_context(starting)
        return self._services[key]

    def _warm_up(self, variant: Variant, setting: Setting) -> None:
        """Warms each variant of a process, because replays and keyless requests run other code."""
        key = (variant, self._service_of(variant, setting).process.pid)
        if key in self._warm:
            self._burst(variant, setting, BURST)  # another setting needs other plans
        else:
            self._warm.add(key)
            compiles = variant.library in ("Express", "postgres.js") and not self._is_trial
            self._burst(variant, setting, WARM_UP_OF_NODE if compiles else WARM_UP)

    def _check_that_a_retry_does_not_write(self, variant: Variant, setting: Setting) -> None:
        """A service that ignored its keys would look cheap."""
        service, database = self._service_of(variant, setting), self._database_of(variant)
        first, second = itertools.islice(requests_of(variant, setting), 2)
        (before,) = database.row(workload.COUNT_OF_WRITES)
        with service.connect() as client:
            for request in (first, second, first):
                client.ask(request)
        if database.row(workload.COUNT_OF_WRITES) != (before + 2,):
            raise RuntimeError(f"{variant} does not write once per key")

    def _burst(self, variant: Variant, setting: Setting, seconds: float) -> Cost:
        service = self._service_of(variant, setting)
        cost: Cost = {}
        if service.proxy:
            service.proxy.delay = setting.delay
            has_key = variant.keys != "none"
            cost["round trips"] = service.count_round_trips(path_of(variant, setting), has_key)
        pids = [service.process.pid, self._server.pid]
        if variant.way == "Redis":
            pids.append(self._needs.redis_pid)
        requests = requests_of(variant, setting)
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(service.connect()) for _ in range(setting.clients)]
            for client in clients:  # a first request also pays for the new connection
                client.ask(next(requests))
            load.keep_busy(clients, requests, LEAD_IN)
            cpu_before = processes.cpu_seconds(pids)
            latencies = load.keep_busy(clients, requests, seconds)
            cpu_after = processes.cpu_seconds(pids)
        cpu = sum(after - cpu_before.get(pid, 0) for pid, after in cpu_after.items())
        cost["cpu"] = cpu / len(latencies)
        cost["latency"] = statistics.median(latencies)
        return cost


def variants_of(figures: list[Figure]) -> list[Variant]:
    """Each variant and each baseline once."""
    variants = [one for figure in figures for one in (figure.variant.baseline(), figure.variant)]
    return list(dict.fromkeys(variants))


def path_of(variant: Variant, setting: Setting) -> str:
    return f"/{variant.mode}/{setting.handler}"


def requests_of(variant: Variant, setting: Setting) -> Iterator[bytes]:
    """Each user orders another product, so that no request waits for the row of another."""
    path = path_of(variant, setting)
    senders = itertools.cycle(zip(workload.USERS, workload.request_bodies(setting.request_bytes)))
    requests = (
        load.request(path, user, None if variant.keys == "none" else workload.new_key(), body)
        for user, body in senders
    )
    if variant.keys == "repeated":
        return itertools.cycle(itertools.islice(requests, setting.clients))
    return requests


def compare(figure: Figure, rounds: list[dict[Variant, Cost]]) -> Result:
    variant, metric = figure.variant, figure.metric
    pairs = [(costs[variant][metric], costs[variant.baseline()][metric]) for costs in rounds]
    return Result(
        times=statistics.median(own / baseline for own, baseline in pairs),
        added=statistics.median(own - baseline for own, baseline in pairs),
        baseline=statistics.median(baseline for _, baseline in pairs),
    )
