#!/usr/bin/env python3
"""Counts what the typical handler costs in each library, from outside and without a clock.

Its round trips and its waits for the disk have to be exactly those of the tables below, and its
reads of the catalogs must not grow with tables that it does not touch.
Usage: cost.py [PATTERN-OF-TITLES]
"""

import contextlib
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import workload
from postgres import Database, Server, running_server
from services import Service, running_service


class Trips(NamedTuple):
    without_key: int
    with_key: int
    beside_deferrable: int  # with a key, if a table that is not touched has a deferred constraint
    with_deferred: int  # with a key, if two of its three writes have a deferred check


@dataclass(frozen=True)
class Case:
    title: str
    library: str
    way: str
    mode: str
    trips: Trips

    @property
    def has_pool_for_keys(self) -> bool:
        return self.way == AT_MOST_ONCE or self.way == OWN and self.library in ("FastAPI", "Flask")


def rails_has(method: str) -> bool:
    adapter = "ActiveRecord::ConnectionAdapters::AbstractAdapter"
    program = f"puts {adapter}.method_defined?(:{method})"
    return subprocess.check_output(["ruby", "-r", "active_record", "-e", program]) == b"true\n"


DJANGO, DJANGO_OWN = Trips(8, 13, 13, 13), Trips(8, 11, 11, 11)
# With verify_timeout, Rails does not ping a connection that was in use a moment ago.
# With connection_retries, it needs no ping before its own BEGIN, because it can repeat that.
PINGS = 0 if rails_has("verify_timeout") else 1
PINGS_BEFORE_BEGIN = 0 if rails_has("connection_retries") else 1
RAILS = Trips(*(count + PINGS for count in (8, 10, 10, 10)))
RAILS_IN_TRANSACTION = Trips(10 + PINGS_BEFORE_BEGIN, 12 + PINGS, 12 + PINGS, 12 + PINGS)

ONE, OWN, AT_MOST_ONCE = "one transaction", "own commits", "AtMostOnce"
# Both installations have the same numbers. If you lower one, look for it in the manual too.
CASES = [
    Case("Stage", "libpq", "Stage", "transaction", Trips(9, 10, 10, 10)),
    Case("libpqxx", "libpqxx", ONE, "transaction", Trips(10, 11, 11, 11)),
    Case("libpqxx with own commits", "libpqxx", OWN, "transaction", Trips(10, 12, 12, 12)),
    Case("AtMostOnce", "libpqxx", AT_MOST_ONCE, "transaction", Trips(10, 12, 12, 12)),
    Case("Express", "Express", ONE, "autocommit", Trips(8, 10, 10, 10)),
    Case("Express in a transaction", "Express", ONE, "transaction", Trips(10, 12, 12, 12)),
    Case("Express with own commits", "Express", OWN, "autocommit", Trips(8, 10, 10, 10)),
    Case("Django", "Django", ONE, "autocommit", DJANGO),
    Case("Django with atomic", "Django", ONE, "transaction", Trips(10, 14, 15, 15)),
    Case("Django with own commits", "Django", OWN, "autocommit", DJANGO_OWN),
    Case("FastAPI", "FastAPI", ONE, "transaction", Trips(10, 13, 14, 14)),
    Case("FastAPI with own commits", "FastAPI", OWN, "transaction", Trips(10, 17, 17, 17)),
    Case("Flask with own commits", "Flask", OWN, "transaction", Trips(10, 12, 12, 12)),
    Case("Rails", "Rails", ONE, "autocommit", RAILS),
    Case("Rails in a transaction", "Rails", ONE, "transaction", RAILS_IN_TRANSACTION),
]
# Waits for the disk, without and with a key. The close waits, and so does a mark that is not part
# of a commit of the handler. A claim without a mark adds a wait only in the SQL-only installation.
WAITS = {
    ("Stage", "transaction"): (1, 1),
    (ONE, "transaction"): (1, 1),
    (ONE, "autocommit"): (3, 1),
    (OWN, "transaction"): (1, 2),
    (OWN, "autocommit"): (3, 4),
    (AT_MOST_ONCE, "transaction"): (1, 3),
}
MANY = 200
WARM_UP = 6  # requests. The server plans a prepared statement anew in its first five runs.

# A session reports its statistics now and then. After the smallest write, it does so at once.
REPORT_AFTER_SMALLEST = "ALTER TABLE effects ADD CHECK (pg_stat_force_next_flush() IS NOT NULL)"
# With long arguments, few triggers take more than 4 MB.
FILL_PG_TRIGGER = """DO $$ BEGIN
    CREATE SCHEMA filling;
    FOR t IN 1..50 LOOP
        EXECUTE format('CREATE TABLE filling.t%s ()', t);
        FOR n IN 1..45 LOOP
            EXECUTE format('CREATE TRIGGER t%s BEFORE UPDATE ON filling.t%s EXECUTE FUNCTION
                suppress_redundant_updates_trigger(%L)', n, t, repeat('x', 1700));
        END LOOP;
    END LOOP;
END $$"""
# The counters of a shared catalog include the sessions of other databases.
CATALOGS = """SELECT array_agg(oid) FROM pg_class
    WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind IN ('r', 'i') AND NOT relisshared"""
# It reads no catalog itself, as pg_stat_sys_tables would.
READS = """SELECT sum(pg_stat_get_numscans(catalog)), sum(pg_stat_get_tuples_returned(catalog)),
    pg_stat_force_next_flush() FROM unnest(%s::oid[]) AS catalog"""


class Reads(NamedTuple):
    searches: int
    rows: int


class Trial:
    """The services on one installation. Each has one connection, through a proxy."""

    def __init__(self, installation: str, database: Database, services: dict[Case, Service]):
        self.has_failed = False
        self._installation = installation
        self._database = database
        self._services = services
        self._catalogs = database.row(CATALOGS)[0]
        database.execute(REPORT_AFTER_SMALLEST)

    def _report(self, case: Case, claim: str, is_true: bool, found: str) -> None:
        name = f"{case.title}, {self._installation}: {claim}"
        print(f"ok {name}" if is_true else f"not ok {name}, but {found}", flush=True)
        self.has_failed |= not is_true

    def check_json_arguments(self) -> None:
        """Needs services that have not had a key yet, because they prepare their statements."""
        is_faster = self._installation == "extension"
        claim = f"JSON goes through {'idempotency_jsonb' if is_faster else 'a cast'}"
        first_cases = {(case.library, case.way): case for case in reversed(self._services)}
        for case in first_cases.values():
            if case.library in ("libpq", "libpqxx"):
                continue
            calls = self._services[case].protocol_calls(f"/{case.mode}/typical")
            uses = {b"idempotency_jsonb(" in call for call in calls}
            self._report(case, claim, uses == {is_faster}, f"it has sent {calls}")

    def check_round_trips(self, situation: str, field: str) -> None:
        for case, service in self._services.items():
            expected = getattr(case.trips, field)
            count = service.count_round_trips(f"/{case.mode}/typical", field != "without_key")
            claim = f"{expected} round trips {situation}"
            self._report(case, claim, count == expected, f"it has {count}")

    def check_waits_for_disk(self, server: Server) -> None:
        with server.holding_commits():
            for case, service in self._services.items():
                without_key, with_key = WAITS[case.way, case.mode]
                claim_waits = self._installation != "extension" and case.way == OWN
                expected = without_key, with_key + claim_waits
                path = f"/{case.mode}/typical"
                counts = tuple(
                    service.count_waits_for_disk(server, path, has_key) for has_key in (False, True)
                )
                claim = (
                    f"{expected[0]} waits for the disk without a key, and {expected[1]} with one"
                )
                self._report(case, claim, counts == expected, f"it has {counts}")

    def _reads_so_far(self, service: Service) -> Reads:
        service.send("/transaction/smallest", has_key=False)
        self._database.row(READS, self._catalogs)  # this session may have reads to report too
        searches, rows, _ = self._database.row(READS, self._catalogs)
        return Reads(int(searches), int(rows))

    def catalog_reads(self) -> dict[Case, Reads]:
        """The reads of a warm request, and of the small write that makes the session report."""
        for service in self._services.values():  # else a session could report during another's turn
            service.send("/transaction/smallest", has_key=False)
        reads = {}
        for case, service in self._services.items():
            for _ in range(WARM_UP):
                service.send(f"/{case.mode}/typical", has_key=True)
            before = self._reads_so_far(service)
            service.send(f"/{case.mode}/typical", has_key=True)
            after = self._reads_so_far(service)
            reads[case] = Reads(after.searches - before.searches, after.rows - before.rows)
        return reads

    def check_catalog_reads(self, before: dict[Case, Reads], beside: str) -> None:
        for case, now in self.catalog_reads().items():
            then = before[case]
            # In a larger catalog, the check replaces its scan by a search for each written table.
            is_flat = now.searches + now.rows <= then.searches + then.rows
            claim = f"no more reads of the catalogs beside {beside}"
            self._report(case, claim, is_flat, f"{then} has become {now}")


def check_beside_other_tables(trial: Trial, database: Database, installation: str) -> None:
    if installation == "SQL-only":  # it reads pg_trigger, but only up to a size
        database.execute(FILL_PG_TRIGGER)
    before = trial.catalog_reads()
    database.add_untouched_tables(MANY, "NOT DEFERRABLE")
    trial.check_catalog_reads(before, f"{MANY} plain foreign keys")
    database.execute("DROP SCHEMA IF EXISTS filling CASCADE")
    database.execute("VACUUM FULL pg_trigger")

    database.add_untouched_tables(1, "INITIALLY DEFERRED")
    trial.check_round_trips("beside a deferrable constraint", "beside_deferrable")
    database.execute(workload.DEFERRED_FOREIGN_KEYS)
    trial.check_round_trips("with deferred checks", "with_deferred")

    before = trial.catalog_reads()
    database.add_untouched_tables(MANY, "INITIALLY DEFERRED")
    trial.check_catalog_reads(before, f"{MANY} deferred foreign keys")

    # With one constraint that is initially immediate, the server checks in another, slower way.
    database.add_untouched_tables(1, "DEFERRABLE INITIALLY IMMEDIATE")
    before = trial.catalog_reads()
    database.add_untouched_tables(MANY, "INITIALLY DEFERRED")
    database.add_untouched_tables(MANY, "DEFERRABLE INITIALLY IMMEDIATE")
    trial.check_catalog_reads(before, f"{2 * MANY} more, half of them initially immediate")


def passes(server: Server, installation: str, cases: list[Case], watches: bool) -> bool:
    name = installation.lower().replace("-", "_") + "_watching" * watches
    database = server.new_database(name, installation)
    with contextlib.ExitStack() as stack:
        running = {
            (library, way): stack.enter_context(
                running_service(library, way, database, has_proxy=True, connections=1)
            )
            for library, way in dict.fromkeys((case.library, case.way) for case in cases)
        }
        services = {case: running[case.library, case.way] for case in cases}
        trial = Trial(installation, database, services)
        trial.check_json_arguments()
        trial.check_round_trips("without a key", "without_key")
        trial.check_round_trips("with a key", "with_key")
        trial.check_waits_for_disk(server)
        if watches:
            check_beside_other_tables(trial, database, installation)
    return not trial.has_failed


def main(pattern: str = "") -> None:
    cases = [case for case in CASES if re.search(pattern, case.title)]
    # A library with a pool for its keys gets another database, and no count of its catalog reads,
    # because the session of that pool would report its reads during the turn of another case.
    groups = {
        True: [case for case in cases if not case.has_pool_for_keys],
        False: [case for case in cases if case.has_pool_for_keys],
    }
    with tempfile.TemporaryDirectory() as work:
        Path(work).chmod(0o755)
        with running_server(Path(work, "c"), ["autovacuum=off"]) as server:
            results = [
                passes(server, installation, group, watches)
                for installation in ("extension", "SQL-only")
                for watches, group in groups.items()
                if group
            ]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
