"""Runs a program without the package and behind it, and compares."""

import collections
import logging
import os

import django.db
import manual
import sqlalchemy
from database import new_key, sql
from services import Response
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.util import greenlet_spawn

from .interpreters import Run
from .programs import INTERLEAVED, PARALLEL, STEPS, UNAWAITED

# Words of the log, and the id of that refusal in the package's docstring.
LIMITS = {
    "COMMIT or ROLLBACK as SQL": "python-commit-as-sql",
    "Redirect with 303": "python-redirect-after-write",
    "others that wrote": "python-failure-after-many-writes",
    "another one had written": "python-write-beside-rollback",
    "deferred constraint failed": "python-deferred-constraint",
    "closed a server-side cursor": "python-cursor-beside-rollback",
    "behind the back": "python-unseen-error",
}
DOCUMENTED = manual.refusals()
NEED_OPEN_SESSIONS = (
    "another one had written",
    "deferred constraint failed",
    "closed a server-side cursor",
)
RESPONSES = {
    "json": Response(201),
    "page": Response(200, {"Content-Type": "text/html"}, "<p>Thanks"),
    "redirect": Response(303, {"Location": "/thanks"}, ""),
    "empty": Response(204, text=""),
    "binary": Response(200, {"Content-Type": "image/png"}, b"\x89PNG\0"),
    "stream": Response(200, {"Content-Type": "text/csv"}, ["a\n", "b\n"]),
    "307": Response(307, {"Location": "/elsewhere"}, ""),
    "409": Response(409),
    "raise": Response(500),
}
ROWS = """SELECT concat_ws(' ', number, parent, settings) FROM {written}
UNION ALL SELECT 'parent ' || id FROM {parents} ORDER BY 1"""
TAKE_ROWS = """
WITH rows AS (DELETE FROM written RETURNING *), ids AS (DELETE FROM parents RETURNING *)
""" + ROWS.format(written="rows", parents="ids")

tally = collections.Counter()


class Difference(AssertionError):
    """The package has changed what a handler does, and has not said so."""

    def __init__(self, kind, detail):
        super().__init__(f"{kind}: {detail}")
        self.kind = kind


def expect(kind, actual, expected):
    if actual != expected:
        raise Difference(kind, f"{actual} instead of {expected}")


class Log(logging.Handler):
    def __init__(self):
        super().__init__(logging.ERROR)
        self.lines = []

    def emit(self, record):
        self.lines.append(record.getMessage())


class Judge:
    """Has a service for ordinary programs, and one for those in steps."""

    def __init__(self, start, kind):
        self.log = Log()
        self._kind = kind
        self._service, self._in_steps = start(kind), start(kind)
        self._service.handle(self._handle)
        self._in_steps.handle_in_steps(self._handle)
        self._plain_engine = None
        if kind == "flask":
            self._plain_engine = sqlalchemy.create_engine(self._service.engine.url)
        elif kind == "fastapi-async":
            url, arguments = self._service.engine.url, {"host": os.environ["PGHOST"]}
            self._plain_engine = create_async_engine(url, connect_args=arguments).sync_engine

    def stop(self):
        if self._plain_engine is not None:
            self._call(self._plain_engine.dispose)

    def verdict_on(self, program):
        """Returns 'same' or the reason for a refusal. Raises a Difference."""
        plain = Run(program, self._plain_engine)
        self._call(plain.start)
        self._wait_for_tasks(plain)
        expected_rows = sql(TAKE_ROWS)
        self._program, self._runs = program, []
        self._target = self._in_steps if program.shape == STEPS else self._service
        self.log.lines.clear()
        try:
            response, rows_before_retry = self._send_twice(new_key())
        finally:
            rows = sql(TAKE_ROWS)
        expect("a retry has changed rows", rows, rows_before_retry or rows)
        expect("connections are not back", self._connections_in_use(), 0)
        # Steps that are done stay, and so does work that begins after the request.
        is_atomic = program.shape not in (STEPS, UNAWAITED)
        status, run = RESPONSES[program.response].status, self._runs[0]
        if response.status != status or (status == 500 and self._reason()):
            expect("a refusal has another status", response.status, 500)
            expect("a refusal has committed rows", rows if is_atomic else [], [])
            return self._checked_reason(program)
        is_undone = status >= 400 or status == 307
        if status == 307:
            expect("a 307 has dropped rows", rows, expected_rows)
            expect("a 307 has dropped hooks", sorted(run.hooks), sorted(plain.hooks))
        expect("other rows", rows, [] if is_undone and is_atomic else expected_rows)
        expect("other errors", sorted(run.errors), sorted(plain.errors))
        hooks = [] if is_undone and is_atomic else sorted(plain.hooks)
        expect("other hooks", sorted(hook for run in self._runs for hook in run.hooks), hooks)
        return "same"

    def _send_twice(self, key):
        response = self._target.post(key)
        self._wait_for_tasks(self._runs[0])
        if response.status in (307, 500):  # such a key stays free
            return response, None
        rows = sql(ROWS.format(written="written", parents="parents")) or ["none"]
        retry = self._target.post(key)
        expect("a retry has another response", retry.text, response.text)
        expect("a retry has another status", retry.status, response.status)
        if rows == ["none"]:
            expect("a retry has changed rows", sql(TAKE_ROWS), [])
            return response, None
        return response, rows

    def _handle(self, context):
        self._runs.append(Run(self._program, getattr(self._target, "engine", None), context))
        self._runs[-1].start()
        if self._program.response == "raise":
            raise LookupError("planned")
        return RESPONSES[self._program.response]

    def _reason(self):
        return next((words for words in LIMITS for line in self.log.lines if words in line), None)

    def _checked_reason(self, program):
        reason = self._reason()
        if reason is None or LIMITS[reason] not in DOCUMENTED:
            raise Difference("a refusal that the package's docstring does not list", self.log.lines)
        has_open_sessions = program.shape in (INTERLEAVED, PARALLEL, UNAWAITED)
        if reason in NEED_OPEN_SESSIONS and not has_open_sessions:
            raise Difference("a refusal for a limit that does not apply", reason)
        return f"refused, {LIMITS[reason]}"

    def _connections_in_use(self):
        if self._kind == "django":
            native = django.db.connection.connection
            return int(native is not None and native.info.transaction_status != 0)
        return self._target.engine.pool.checkedout()

    def _call(self, function):
        if self._kind == "fastapi-async":
            self._service.wait_for(greenlet_spawn(function))
        else:
            function()

    def _wait_for_tasks(self, run):
        if run.tasks:
            self._service.wait_for(run.wait_for_tasks())
