"""Fixtures and questions that the tests of own commits share."""

import contextlib
import json
import threading
import time

import pytest
from database import new_key, sql
from services import PATIENCE, Response
from sqlalchemy.util import await_only
from test_hang_ups import happened

from pg_idempotency._transaction.scheduler import running_task

PAGE = {"Content-Type": "text/html"}
UNKNOWN = (409, "outcome_unknown")
NOT_KEPT = (409, "response_not_kept")


@pytest.fixture
def service(start, kind):
    return start(kind, atomic=False)


@contextlib.contextmanager
def configured(name, value):
    (before,) = sql("SELECT idempotency_setting(%s)", name)
    sql("SELECT idempotency_configure(%s, %s)", name, value)
    try:
        yield
    finally:
        sql("SELECT idempotency_configure(%s, %s)", name, before)


def code_of(response):
    return response.status, json.loads(response.text).get("code")


def is_spent_by(service, work):
    """Whether a retry is refused after a handler that does this work and then fails."""
    errors = []

    @service.handle
    def handler(context):
        try:
            work(context)
        except Exception as error:
            errors.append(error)
        return Response(500)

    key = new_key()
    assert service.post(key).status == 500
    retry = service.post(key)
    assert errors == []
    assert code_of(retry) == UNKNOWN or service.runs == 2
    return service.runs == 1


def wait_in_handler(event):
    if running_task() is None:
        assert event.wait(PATIENCE)
    else:
        await_only(happened(event))


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def age_keys():
    """As if the time for a takeover had passed."""
    sql("UPDATE idempotency_keys SET created_at = created_at - interval '1 hour'")


class Pause:
    """The first run of a handler stops here, until the test lets it go on."""

    def __init__(self):
        self.is_reached, self.is_over = threading.Event(), threading.Event()

    def __call__(self):
        if not self.is_reached.is_set():
            self.is_reached.set()
            wait_in_handler(self.is_over)

    @contextlib.contextmanager
    def during(self, function):
        """Runs a function in a thread, and the block while it stops. Yields its future result."""
        results = []
        thread = threading.Thread(target=lambda: results.append(function()))
        thread.start()
        try:
            assert self.is_reached.wait(PATIENCE)
            yield results
        finally:
            self.is_over.set()
            thread.join()
