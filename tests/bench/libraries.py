#!/usr/bin/env python3
"""Counts the instructions of a request in each library, in the service and in PostgreSQL.

It prints thousands of instructions for the typical handler, and their sum as a multiple of the same
service without a key and without our library. With --check, it fails if such a factor is over
5 percent above that in libraries.json.
"""

import argparse
import contextlib
import itertools
import re
import shutil
import sys
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import callgrind
import processes
import records
import workload
from measuring import requests_of
from postgres import ROOT, Database, Server
from services import OPTIMIZED_BUILD, build_service, running_service
from tables import COUNTED, Setting, Variant

RECORD = ROOT / "tests/bench/libraries.json"
SESSIONS = "SELECT array_agg(pid) FROM pg_stat_activity WHERE usename = 'service'"
END_SESSIONS = """SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity
    WHERE usename = 'service'"""


class Lengths(NamedTuple):
    """Numbers of requests."""

    warm_up: int
    counted: int


USUAL_LENGTHS = Lengths(30, 20)
# These compile a function only after many calls, and collect their garbage in large steps.
LENGTHS = {"Express": Lengths(200, 50), "Go": Lengths(100, 400), "Java": Lengths(500, 400)}
VARIABLES = {
    # With several processors, idle threads spin. Callgrind fails at the signals that preempt.
    "Go": {"GOMAXPROCS": "1", "GODEBUG": "asyncpreemptoff=1"},
    "Java": {
        # Only the quick compiler runs, because the optimizing one would take many minutes. So
        # AES and SHA-256 are plain Java, and count far more than in production. The heap is large
        # enough to need no collection.
        "JDK_JAVA_OPTIONS": "-XX:TieredStopAtLevel=1 -Xbatch -XX:+UseSerialGC -Xmn256m",
        # Compiled code tests for null by a fault, whose handler needs exact registers.
        "VALGRIND_OPTS": "--px-default=allregs-at-mem-access --px-file-backed=sp-at-mem-access",
    },
}

# One collection or compilation costs Node as much as many requests, so chance would decide the
# count. With these options it has one thread, compiles early, and needs no full collection, which
# would discard compiled code. It stops at Maglev, because Turbofan is slow under callgrind.
STEADY_NODE = [
    "--predictable",
    "--single-threaded",
    "--no-parallel-scavenge",
    "--no-turbofan",
    "--invocation-count-for-maglev=20",
    "--invocation-count-for-maglev-with-delay=20",
    "--minimum-invocations-after-ic-update=20",
    "--min-semi-space-size=256",
    "--initial-old-space-size=1024",
    "--no-memory-reducer",
]
OPTIONS = {"Express": STEADY_NODE}
# The collections and compilations that remain do not count.
LEFT_OUT = {
    "Express": [
        "v8::internal::Heap::CollectGarbage(*)",
        "v8::platform::DefaultJobWorker::Run()",  # a worker thread can take over a collection
        "v8::internal::Compiler::CompileOptimized(*)",
        "v8::internal::baseline::BaselineBatchCompiler::CompileBatch(*)",
    ]
}


class Count(NamedTuple):
    """Instructions per request."""

    service: float
    server: float


@dataclass(frozen=True)
class Counter:
    folder: Path
    setting: Setting
    profiles: Path | None

    def count(self, title: str, variant: Variant) -> Count:
        lengths = LENGTHS.get(variant.library, USUAL_LENGTHS)
        requests = requests_of(variant, self.setting)
        with contextlib.ExitStack() as stack:
            database = Database(self.folder, database_of(variant))
            stack.enter_context(contextlib.closing(database))
            database.row(END_SESSIONS)
            wrapper = callgrind.wrapper_for(self.folder, LEFT_OUT.get(variant.library, []))
            service = stack.enter_context(
                running_service(
                    *(variant.library, variant.way, database),
                    has_proxy=False,
                    connections=1,
                    variables=VARIABLES.get(variant.library),
                    wrapper=wrapper,
                    programs=OPTIMIZED_BUILD,
                    options=OPTIONS.get(variant.library, []),
                )
            )
            client = stack.enter_context(service.connect())

            def send(number: int) -> None:
                for request in itertools.islice(requests, number):
                    client.ask(request)

            send(lengths.warm_up)
            worker = processes.family_of(service.process.pid)[-1]
            (sessions,) = database.row(SESSIONS)
            dumps = callgrind.count(self.folder, [worker, *sessions], lambda: send(lengths.counted))
        if self.profiles:
            for number, dump in enumerate(dumps):
                place = f"session_{number}" if number else "service"
                shutil.copy(dump, self.profiles / re.sub(r"\W+", "_", f"{title} {place}"))
        own, *others = (callgrind.total_of(dump) / lengths.counted for dump in dumps)
        # The JVM compiles a few more methods at times of its own, which would add up to a quarter.
        own -= callgrind.total_in_library(dumps[0], "libjvm.so") / lengths.counted
        return Count(own, sum(others))


def database_of(variant: Variant) -> str:
    is_django = variant.library.startswith("Django")
    return ("sql_only" if variant.is_sql_only else "extension") + "_django" * is_django


def add_databases(server: Server, variants: list[Variant]) -> None:
    for name in {database_of(variant) for variant in variants}:
        database = server.new_database(name, "SQL-only" if "sql_only" in name else "extension")
        database.execute(workload.MORE_PRINCIPALS)
        if "django" in name:
            database.execute(workload.DEFERRED_FOREIGN_KEYS)


def count_and_print(counter: Counter, variants: dict[str, Variant]) -> dict[str, float]:
    print("| Thousand instructions | The service | PostgreSQL | Factor |")
    print("| --- | --- | --- | --- |")
    baselines: dict[Variant, Count] = {}
    factors = {}
    for title, variant in variants.items():
        if variant.baseline() not in baselines:
            baselines[variant.baseline()] = counter.count(f"{title} baseline", variant.baseline())
        ours, baseline = counter.count(title, variant), baselines[variant.baseline()]
        factors[title] = sum(ours) / sum(baseline)
        cells = [
            f"{own / 1000:,.0f} (baseline {base / 1000:,.0f})" for own, base in zip(ours, baseline)
        ]
        print(f"| {title} | {' | '.join(cells)} | {factors[title]:.2f} |", flush=True)
    return factors


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="of the titles in tables.py")
    task = parser.add_mutually_exclusive_group()
    task.add_argument("--check", action="store_true", help="compare with libraries.json")
    task.add_argument("--record", action="store_true", help="write libraries.json")
    parser.add_argument("--sql-only", action="store_true", help="use that installation")
    parser.add_argument("--without-key", action="store_true", help="send no key to our library")
    parser.add_argument("--handler", default="typical", choices=[h.name for h in workload.HANDLERS])
    parser.add_argument("--request-bytes", type=int, default=0, help="make the requests longer")
    parser.add_argument("--profiles", type=Path, help="a folder for the files of callgrind")
    arguments = parser.parse_args()
    is_usual = arguments.handler == "typical" and not (
        arguments.sql_only or arguments.without_key or arguments.request_bytes
    )
    if (arguments.check or arguments.record) and not is_usual:
        parser.error("libraries.json has only the typical request with a key and the extension")
    if not any(re.search(arguments.pattern, title) for title in COUNTED):
        parser.error(f"the titles are: {'; '.join(COUNTED)}")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    variants = {
        title: replace(
            variant,
            is_sql_only=arguments.sql_only,
            keys="none" if arguments.without_key else "new",
        )
        for title, variant in COUNTED.items()
        if re.search(arguments.pattern, title)
    }
    for library in {variant.library for variant in variants.values()}:
        build_service(library)
    everything = [one for variant in variants.values() for one in (variant, variant.baseline())]
    with tempfile.TemporaryDirectory() as work:
        Path(work).chmod(0o755)
        folder = Path(work, "c")
        with callgrind.counted_server(folder, lambda server: add_databases(server, everything)):
            setting = Setting(arguments.handler, arguments.request_bytes)
            factors = count_and_print(Counter(folder, setting, arguments.profiles), variants)
            with contextlib.closing(Database(folder, "postgres")) as database:
                server = records.name_of_server(database.row("SHOW server_version_num")[0])
    if arguments.record:
        records.write(RECORD, server, factors)
    elif arguments.check and not records.check(RECORD, server, factors):
        sys.exit("If the new cost is intended, run: tests/bench/libraries.py --record")


if __name__ == "__main__":
    main()
