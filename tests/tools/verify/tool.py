"""Runs idempotency-verify, and reads its report."""

import contextlib
import json
import os
import signal
import subprocess
from pathlib import Path

import psycopg2
import requests

ROOT = Path(__file__).parents[3]
TOOL = ROOT / os.environ.get("BUILD", "build") / "idempotency-verify"
FLAG = "--database-is-for-tests"


def sql(statement):
    with contextlib.closing(
        psycopg2.connect("")
    ) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


class Proxy:
    def __init__(self, arguments):
        self.process = subprocess.Popen(
            [TOOL, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        line = self.process.stderr.readline()
        assert "listening on http://127.0.0.1:" in line
        self.url = line.split()[-1]

    def post(self, path, **options):
        return requests.post(self.url + path, allow_redirects=False, **options)

    def stop(self, number=signal.SIGINT):
        """Returns the exit status and all further output."""
        self.process.send_signal(number)
        out, errors = self.process.communicate()
        assert "Sanitizer" not in errors and "runtime error" not in errors
        return self.process.returncode, out + errors

    def report(self):
        """Ends a proxy that was started with --json."""
        status, out = self.stop()
        report = json.loads(out)
        assert status == (0 if report["passed"] else 1)
        return report

    def verdicts(self):
        return verdicts_of(self.report())


def verdicts_of(report):
    return [(line["route"], line["verdict"], line["details"]) for line in report["routes"]]


def warnings_of(report):
    return [(line["route"], line["warning"], line["details"]) for line in report["warnings"]]
