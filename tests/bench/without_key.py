"""Counts the instructions of a request without a key, in services with and without our library.

PostgreSQL has to run under callgrind. Usage:
without_key.py FOLDER-OF-CLUSTER REQUESTS PATTERN-OF-LIBRARIES
"""

import contextlib
import itertools
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import processes
from instructions import total_of
from measuring import requests_of
from postgres import Database, Server
from services import running_service
from tables import TYPICAL, WITHOUT_KEY, Setting, Variant

CALLGRIND = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--trace-children=yes"]
WARM_UP = 30  # requests
WARM_UP_OF_NODE = 3000  # Node compiles a function only after many calls
NEWEST_SESSION = """SELECT pid FROM pg_stat_activity WHERE usename = 'service'
    ORDER BY backend_start DESC LIMIT 1"""


def count(variant: Variant, database: Database, number: int) -> list[float]:
    """Returns the instructions per request in the service, and in its session of PostgreSQL."""
    prefix = database.host / "counts"
    wrapper = [*CALLGRIND, f"--callgrind-out-file={prefix}.%p"]
    requests = requests_of(variant, TYPICAL)
    dump_request = next(requests_of(variant, Setting("dump_count")))
    warm_up = WARM_UP_OF_NODE if variant.library == "Express" else WARM_UP
    starting = running_service(variant.library, variant.way, database, False, 1, wrapper=wrapper)
    with starting as service, service.connect() as client:
        # As in the benchmark, keys come first. They make the session load the extension.
        for request in itertools.islice(requests_of(replace(variant, keys="new"), TYPICAL), 10):
            client.ask(request)
        # Each dump has the instructions since the dump before it. The first two are warm-up.
        for length in (warm_up, 0, 0, number):
            for request in itertools.islice(requests, length):
                client.ask(request)
            client.ask(dump_request)
            worker = processes.family_of(service.process.pid)[-1]
            for command in ("instrumentation on", "dump"):
                subprocess.run(
                    ["vgdb", f"--pid={worker}", command], capture_output=True, check=True
                )
        (session,) = database.row(NEWEST_SESSION)
    # The third dump has only dump_request, so the difference leaves that request out.
    return [
        (total_of(f"{prefix}.{pid}.4") - total_of(f"{prefix}.{pid}.3")) / number
        for pid in (worker, session)
    ]


def main(folder: str, requests: str, pattern: str) -> None:
    print("| Thousand instructions | The service | PostgreSQL | Factor |")
    print("| --- | --- | --- | --- |")
    with contextlib.ExitStack() as stack:
        database = Server(Path(folder), stack).new_database("services", "extension")
        for variant in WITHOUT_KEY:
            # Go has two pools, but count() reads only one session of PostgreSQL.
            if variant.library != "Go" and re.search(pattern, variant.library):
                plain = count(variant.baseline(), database, int(requests))
                ours = count(variant, database, int(requests))
                cells = [
                    f"{own / 1000:,.0f} (baseline {base / 1000:,.0f})"
                    for own, base in zip(ours, plain)
                ]
                factor = sum(ours) / sum(plain)
                print(f"| {variant.library} | {' | '.join(cells)} | {factor:.2f} |", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
