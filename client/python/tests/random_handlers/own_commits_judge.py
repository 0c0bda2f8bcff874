"""Judges own commits: a program runs as without a key, and a retry repeats none of its rows."""

import json

import django.db
from database import new_key, sql
from proxy import Fate

from .interpreters import Run
from .judge import RESPONSES, TAKE_ROWS, Difference, expect
from .programs import PARALLEL, UNAWAITED

KILL = "kill"
END_SESSIONS = (
    "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity\n"
    "WHERE datname = current_database() AND pid <> pg_backend_pid()"
    " AND backend_type = 'client backend'"
)


class OwnCommitsJudge:
    def __init__(self, service, proxy):
        self._service = service
        self._proxy = proxy
        self._round_trips = 0  # of the last handler
        service.handle(self._handle)

    def compare(self, program):
        """Raises a Difference if a key changes anything."""
        self._program, self._accident = program, None
        plain_response, plain, expected_rows = self._send(key=False)
        key = new_key()
        response, run, rows = self._send(key)
        expect("another status", response.status, plain_response.status)
        expect("other rows", rows, expected_rows)
        expect("other errors", sorted(run.errors), sorted(plain.errors))
        expect("other hooks", sorted(run.hooks), sorted(plain.hooks))
        if program.shape not in (PARALLEL, UNAWAITED):  # there, time decides what a task reads
            expect("other results", run.results, plain.results)
        if program.shape != UNAWAITED:
            self._check_retry(key, rows)

    def disturb(self, position, fate):
        """Runs the last program again, with an accident. Returns whether it has left rows."""
        self._accident = position % (self._round_trips or 1), fate
        key = new_key()
        _, _, rows = self._send(key)
        django.db.connection.close()  # a server of Django does that after an error
        self._check_retry(key, rows)
        return bool(rows)

    def _send(self, key):
        self._run = None
        response = self._service.post(key)
        assert self._run is not None, f"a refusal: {response}"
        if self._run.tasks:
            self._service.wait_for(self._run.wait_for_tasks())
        return response, self._run, sql(TAKE_ROWS)

    def _check_retry(self, key, rows):
        """The handler of the retry does nothing."""
        runs = self._service.runs
        retry = self._service.post(key)
        has_run = self._service.runs > runs
        if rows and has_run:
            raise Difference("a retry would repeat rows", rows)
        if not has_run and not retry.is_replay:
            expect("a retry is refused", json.loads(retry.text)["code"], "outcome_unknown")

    def _handle(self, context):
        if self._run is not None:
            return None
        self._run = Run(self._program, getattr(self._service, "engine", None))
        self._proxy.watch()
        self._proxy.fate_of = self._fate_of
        try:
            self._run.start()
        finally:
            self._proxy.come_back()
            self._round_trips = len(self._proxy.sent)
        if self._program.response == "raise" or self._accident:
            raise LookupError("planned")  # after it, only the mark keeps a retry from running
        return RESPONSES[self._program.response]

    def _fate_of(self, data):
        if self._accident is None or len(self._proxy.sent) - 1 != self._accident[0]:
            return Fate.PASS
        if self._accident[1] != KILL:
            return self._accident[1]
        sql(END_SESSIONS)
        return Fate.PASS
