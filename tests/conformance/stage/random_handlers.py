#!/usr/bin/env python3
"""Runs random handlers on a plain connection and behind the stage, and compares what they leave.

A success has the rows and the results of the plain run. Any other response has no rows, except
those of finished steps. A retry changes nothing, and no transaction or lock stays behind.
"""

import argparse
import collections
import json
import sys
import urllib.parse
from dataclasses import dataclass, field

import psycopg
from client import Call, Request, Response
from programs import Program
from psycopg.pq import TransactionStatus
from script import Action, script
from trial import Connection, Failure, expect, expect_replay, new_key

ROWS = """SELECT ARRAY(SELECT notes::text FROM law.notes
                       UNION ALL SELECT 'child of ' || parent FROM law.children
                       UNION ALL SELECT name FROM conformance.effects ORDER BY 1)"""
EMPTY = """DELETE FROM law.children; DELETE FROM law.notes;
           DELETE FROM conformance.effects; DELETE FROM conformance.at_commit"""
# If they stayed, the next program would wait for their locks.
END_BUSY_SESSIONS = """
    SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
    WHERE usename = current_user AND application_name <> 'plain'
      AND (state <> 'idle' OR pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory'))"""


class Thrown(Exception):
    """The handler has thrown, or has gone on in a failed transaction."""


def rows_in(connection: Connection) -> list[str]:
    return list(connection.execute(ROWS).fetchall()[0][0])


@dataclass
class PlainRun:
    """A handler without the library. Each inner transaction is a real one."""

    connection: Connection
    other: Connection
    results: list[str] = field(default_factory=list)
    hooks: list[str] = field(default_factory=list)
    rows_after_steps: list[list[str]] = field(default_factory=lambda: [[]])
    has_thrown: bool = False
    last_error: psycopg.Error = field(default_factory=psycopg.Error)

    def run(self, program: Program) -> None:
        try:
            if program.has_steps:
                self._run_all(program.actions, 0)
            else:
                self._transaction(program.actions)
        except (psycopg.Error, Thrown):
            self.has_thrown = True
        self.connection.execute("ROLLBACK")
        self.connection.execute("DISCARD ALL")

    def _has_failed(self) -> bool:
        return self.connection.info.transaction_status == TransactionStatus.INERROR

    def _transaction(self, actions: list[Action]) -> None:
        self.connection.execute("BEGIN")
        self._run_all(actions, 0)
        if self._has_failed():
            raise Thrown
        self.connection.execute("COMMIT")
        while self.hooks:
            self.other.execute(self.hooks.pop(0))

    def _inner(self, actions: list[Action], commits: bool, depth: int) -> None:
        begin, commit, rollback = "COMMIT; BEGIN", "COMMIT; BEGIN", "ROLLBACK; BEGIN"
        if depth > 0:
            begin, commit = "SAVEPOINT nested", "RELEASE nested"
            rollback = "ROLLBACK TO nested; RELEASE nested"
        self.connection.execute(f"SELECT; {begin}")  # this fails in a failed transaction
        try:
            self._run_all(actions, depth + 1)
            if commits and self._has_failed():  # commit() throws the reason again
                raise self.last_error
            self.connection.execute(commit if commits else rollback)
        except psycopg.Error:
            self.connection.execute(rollback)
            raise

    def _run_all(self, actions: list[Action], depth: int) -> None:
        for action in actions:
            self._run(depth, **action)

    def _run(self, depth: int, do: str, text: str, actions: list[Action]) -> None:
        match do:
            case "sql" | "queue" | "libpq":
                self.connection.execute(text)
            case "query":
                self.results.append(self.connection.execute(text).fetchall()[0][0])
            case "commit" | "rollback":
                self._inner(actions, do == "commit", depth)
            case "outer":
                self.other.execute(actions[0]["text"])
            case "try":
                try:
                    self._run_all(actions, depth)
                except psycopg.Error as error:
                    self.results.append(str(error.sqlstate))
                    if error.sqlstate != "25P02":
                        self.last_error = error
            case "hook":
                self.hooks.append(text)
            case "step":
                self._transaction(actions)
                self.rows_after_steps.append(rows_in(self.other))
            case _:
                raise Thrown


class Judge:
    def __init__(self, url: str, conninfo: str) -> None:
        self._url = urllib.parse.urlsplit(url)
        self._plain, self._database = (
            psycopg.connect(
                conninfo, autocommit=True, prepare_threshold=None, application_name="plain"
            )
            for _ in range(2)
        )

    def judge(self, program: Program) -> str:
        """Returns the kind of the outcome, or raises Failure."""
        self._database.execute(EMPTY)
        plain = PlainRun(self._plain, self._database)
        plain.run(program)
        rows = rows_in(self._database)
        if not program.may_be_refused and not program.has_steps:
            self._compare(program, plain, rows, key="")
        return self._compare(program, plain, rows, new_key())

    def _compare(self, program: Program, plain: PlainRun, rows: list[str], key: str) -> str:
        self._database.execute(EMPTY)
        response = self._post(program, key)
        expect(self._database.execute(END_BUSY_SESSIONS).fetchall(), [], "busy connections")
        committed = rows_in(self._database)
        status = 500 if plain.has_thrown else program.status
        is_refused = program.may_be_refused and response.status >= 400
        # After an error response nothing commits, so no deferred constraint can fail.
        is_an_error_anyway = plain.has_thrown and response.status == program.status >= 400
        if not is_refused and not is_an_error_anyway:
            expect(response.status, status, f"status with the key {key!r}")
        if response.status < 400:
            expect(committed, rows, "rows")
            body = response.json() if program.body is None else response.body
            expect(body, plain.results if program.body is None else program.body, "body")
        elif committed not in plain.rows_after_steps:
            raise Failure(f"a {response.status} has committed {committed}")
        if key:
            self._check_retry(program, key, response, committed)
        return "error" if status >= 400 else "success" if response.status == status else "refused"

    def _check_retry(self, program: Program, key: str, first: Response, rows: list[str]) -> None:
        retry = self._post(program, key)
        if first.status < 400 and rows:  # a page without an effect leaves the key free
            expect_replay(retry, first)
        expect((retry.status, rows_in(self._database)), (first.status, rows), "the retry")

    def _start(self, route: str, handler: str, key: str) -> Call:
        headers = [("User", "ann"), ("Content-Type", "application/json"), ("Script", handler)]
        headers += [("Idempotency-Key", key)] if key else []
        return Call(self._url, Request(route, headers, b"{}"), timeout=60)

    def _post(self, program: Program, key: str) -> Response:
        handler = script(
            *program.actions, status=program.status, headers=program.headers, body=program.body
        )
        return self._start("/steps" if program.has_steps else "/plain", handler, key).response()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="the URL of service.cpp")
    parser.add_argument("conninfo", help="its database and its role")
    parser.add_argument("first", type=int, nargs="?", default=1, help="the first seed")
    parser.add_argument("last", type=int, nargs="?", default=150, help="the last seed")
    arguments = parser.parse_args()
    judge = Judge(arguments.url, arguments.conninfo)
    outcomes: collections.Counter[str] = collections.Counter()
    for seed in range(arguments.first, arguments.last + 1):
        program = Program(seed)
        try:
            outcomes[judge.judge(program)] += 1
        except Failure as failure:
            outcomes["wrong"] += 1
            print(f"seed {seed}: {failure}\n  {json.dumps(program.actions)}")
    passes = outcomes["wrong"] == 0 and outcomes["success"] > 0
    print("ok" if passes else "not ok", f"random handlers keep the law: {dict(outcomes)}")
    return 0 if passes else 1


if __name__ == "__main__":
    sys.exit(main())
