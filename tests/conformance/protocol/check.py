#!/usr/bin/env python3
"""Tests a library for Idempotency-Key against docs/protocol.md. README.md describes the service.

It prints a line per test. The exit status is 1 if a test fails, and 2 if the tests cannot run.
"""

import argparse
import contextlib
import enum
import http.client
import importlib
import math
import os
import sys
import traceback
import urllib.parse
from pathlib import Path

import psycopg
from not_offered import lacks, rules_left_out
from rules import FEATURES, FEATURES_ON_REQUEST, RULES
from trial import Connection, Failure, Target, Trial


class Layer(enum.Enum):
    """The code of a library that can break a rule."""

    FRAMEWORK = enum.auto()  # reads a request, runs its handler, and holds or sends the response
    DATABASE = enum.auto()  # talks to the driver, and is the same in each framework


# The modules of rules. One rule about the framework is enough to put a module into that layer.
PARTS = {
    "old_database": Layer.DATABASE,
    "log": Layer.FRAMEWORK,
    "opening": Layer.FRAMEWORK,
    "guests": Layer.FRAMEWORK,
    "requests": Layer.FRAMEWORK,
    "closing": Layer.FRAMEWORK,
    "transaction": Layer.FRAMEWORK,
    "errors": Layer.FRAMEWORK,
    "accidents": Layer.DATABASE,
    "steps": Layer.DATABASE,
    "savepoints": Layer.DATABASE,
    "own_commits": Layer.FRAMEWORK,
    "mark": Layer.DATABASE,
    "bookkeeping": Layer.DATABASE,
    "listed": Layer.FRAMEWORK,
    "messages": Layer.FRAMEWORK,
    "prepared_session": Layer.FRAMEWORK,
    "prepared_statements": Layer.DATABASE,
    "deleted_user": Layer.DATABASE,
    "key_format": Layer.FRAMEWORK,
    "idle_timeout": Layer.DATABASE,
    "time_limits": Layer.DATABASE,
    "thrown": Layer.FRAMEWORK,
    "old_attempt": Layer.DATABASE,
    "slow_attempt": Layer.DATABASE,
    "lost_mark": Layer.DATABASE,
    "events": Layer.DATABASE,
    "lost_key": Layer.DATABASE,
    "existing_handler": Layer.FRAMEWORK,
    "one_run": Layer.FRAMEWORK,
    "required_key": Layer.FRAMEWORK,
    "native": Layer.FRAMEWORK,
    "body_limits": Layer.FRAMEWORK,
    "sealing": Layer.FRAMEWORK,
    "rotation": Layer.DATABASE,
    "failover": Layer.DATABASE,
    "slow_server": Layer.DATABASE,
}
# The rules with one of these features have a run of their own, which this option selects.
OWN_RUNS = {"failover": "--failover", "slow_server": "--slow-server"}


def http_url(text: str) -> urllib.parse.SplitResult:
    url = urllib.parse.urlsplit(text)
    if url.scheme != "http" or not url.hostname or url.username or url.query or url.port == 0:
        raise argparse.ArgumentTypeError(f"{text} is not a URL such as http://127.0.0.1:8080")
    return url


def features(text: str) -> list[str]:
    names = text.split(",")
    for name in names:
        if name not in FEATURES:
            raise argparse.ArgumentTypeError(f"{name} is not one of {', '.join(FEATURES)}")
    return names


def seconds(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"{text} is not a positive number")
    return float(text)


def existing_file(text: str) -> Path:
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a file")
    return Path(text)


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", type=http_url, help="the URL of the service")
    parser.add_argument("conninfo", help="the connection string of its test database")
    parser.add_argument("tests", nargs="*", default=[], help="the tests to run (default: all)")
    parser.add_argument(
        "--also",
        type=http_url,
        action="append",
        default=[],
        metavar="URL",
        help="another process of the service. The requests with one key go to each process in turn",
    )
    parser.add_argument(
        "--with",
        dest="offered",
        type=features,
        action="extend",
        default=[],
        metavar="FEATURE,...",
        help=f"features that are tested only on request: {', '.join(FEATURES_ON_REQUEST)}",
    )
    parser.add_argument(
        "--without",
        type=features,
        action="extend",
        default=[],
        metavar="FEATURE,...",
        help=f"features that the library does not offer: {', '.join(FEATURES)}",
    )
    parser.add_argument(
        "--service",
        action="append",
        metavar="NAME",
        help="a service of this project. It runs all rules but those that not_offered.ini lists",
    )
    parser.add_argument(
        "--log",
        type=existing_file,
        metavar="FILE",
        help="the log of the service's only process. Without it, no test looks at the log",
    )
    parser.add_argument(
        "--failover",
        type=int,
        metavar="PORT",
        help="run the rules about failovers in place of the others, with proxy.py on this port",
    )
    parser.add_argument(
        "--slow-server",
        action="store_true",
        help="run the rules about a slow server in place of the others. They stall the server",
    )
    parser.add_argument(
        "--only-framework",
        action="store_true",
        help="run only the rules about HTTP and frameworks, for a further framework of a library",
    )
    parser.add_argument(
        "--list", action="store_true", help="print the rules that would run, and connect to nothing"
    )
    parser.add_argument(
        "--timeout", type=seconds, default=30, help="seconds to wait for an event (default: 30)"
    )
    return parser


def connect(conninfo: str) -> Connection:
    """Returns a connection that finds the functions and the tables in any schema."""
    connection = psycopg.connect(conninfo, autocommit=True, client_encoding="UTF8")
    prepared = connection.execute(
        """SELECT set_config('search_path', pronamespace::regnamespace || ', public', false)
           FROM pg_proc
           WHERE proname = 'idempotency_open' AND to_regnamespace('conformance') IS NOT NULL"""
    )
    if not prepared.fetchall():
        raise Failure("install pg_idempotency in this database, and run setup.sql")
    return connection


def passes(name: str, target: Target) -> bool:
    try:
        with contextlib.closing(Trial(target)) as trial:
            RULES[name].test(trial)
    except Exception as error:  # a wrong response can also make a test itself fail
        frames = traceback.extract_tb(error.__traceback__)
        place = [frame for frame in frames if "/rules/" in frame.filename][-1:] or frames
        print(f"not ok {name}\n  {type(error).__name__}: {error}")
        print(f"  at {place[-1].filename}:{place[-1].lineno}", flush=True)
        return False
    print(f"ok {name} # {trial.remark}" if trial.remark else f"ok {name}", flush=True)
    return True


def not_offered_by(arguments: argparse.Namespace) -> dict[str, str]:
    """Returns the rules that the service does not have to keep, each with the reason."""
    has_pooler = bool(os.environ.get("POOLER"))
    if arguments.service:
        if arguments.offered or arguments.without:
            raise ValueError("with --service, only not_offered.ini can leave a rule out")
        return rules_left_out(arguments.service + (["pgbouncer"] if has_pooler else []))
    lacking = set(FEATURES_ON_REQUEST).difference(arguments.offered).union(arguments.without)
    if has_pooler:
        lacking.add("sessions")
    return {
        name: f"needs {', '.join(sorted(missing))}"
        for name, rule in RULES.items()
        if (missing := rule.needs & lacking)
    }


def secrets_of_service(arguments: argparse.Namespace) -> list[str]:
    """Returns none if the service stores plain rows."""
    if "sealing" in arguments.without or lacks(arguments.service or [], "sealing"):
        return []
    secrets = [secret.strip() for secret in os.environ.get("IDEMPOTENCY_SECRET", "").split(",")]
    if len(secrets) != 2:
        raise ValueError("set IDEMPOTENCY_SECRET to two secrets, here and for the service")
    return secrets


def main() -> int:
    for part in PARTS:
        importlib.import_module(f"rules.{part}")
    parser = make_parser()
    arguments = parser.parse_intermixed_args()
    runs = {feature for feature in OWN_RUNS if getattr(arguments, feature)}
    for name in arguments.tests:
        if name not in RULES:
            parser.error(f"there is no test {name}. A run without names prints all of them.")
        for feature, option in OWN_RUNS.items():
            if (feature in RULES[name].needs) != (feature in runs):
                parser.error(
                    f"{name} runs only {'without' if feature in runs else 'with'} {option}"
                )
    try:
        reasons = not_offered_by(arguments)
    except ValueError as error:
        parser.error(str(error))
    if arguments.log is None:
        reasons |= {name: "needs --log" for name, rule in RULES.items() if "log" in rule.needs}
    names = arguments.tests or sorted(RULES, key=lambda name: "log" not in RULES[name].needs)
    names = [name for name in names if RULES[name].needs & set(OWN_RUNS) == runs]
    if arguments.only_framework:
        names = [name for name in names if PARTS[RULES[name].part] is Layer.FRAMEWORK]
    if arguments.list:
        print(*(name for name in names if name not in reasons), sep="\n")
        return 0
    if arguments.failover and arguments.log is None:
        parser.error("--failover needs --log")
    urls, conninfo = [arguments.url, *arguments.also], arguments.conninfo
    if len({url.path.rstrip("/") for url in urls}) > 1:
        parser.error("all URLs need the same path, because it is part of the fingerprint")
    try:
        for url in urls:
            with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=30)) as service:
                service.connect()
        target = Target(
            urls, connect(conninfo), connect(conninfo), arguments.timeout, arguments.log
        )
        target.secrets = secrets_of_service(arguments)
    except (OSError, http.client.InvalidURL) as error:
        parser.error(f"cannot connect to the service: {error}")
    except (psycopg.Error, Failure) as error:
        parser.error(f"cannot use the database: {error}")
    except ValueError as error:
        parser.error(str(error))
    target.rival.autocommit = False
    target.proxy_port = arguments.failover

    results = []
    for name in names:
        if name in reasons:
            print(f"# not offered: {name} ({reasons[name]})")
        else:
            results.append(passes(name, target))
    not_offered = len(names) - len(results)
    print(f"# {results.count(True)} ok, {results.count(False)} not ok, {not_offered} not offered")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
