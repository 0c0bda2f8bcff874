"""Requests at the same time: a retry that waits in the process, and a burst on the default pool."""

import concurrent.futures
import json
import threading
import uuid

import pytest
from database import DATABASE, effects, new_key, sql
from services import PATIENCE

import pg_idempotency.django

BURST = 80


@pytest.fixture
def settings(monkeypatch):
    """The test would run out of patience before this wait_timeout is over."""
    monkeypatch.setattr(pg_idempotency.django, "_stores", {})  # they keep the settings
    sql("SELECT idempotency_configure('wait_timeout', '1h')")
    sql("SELECT idempotency_configure('error_url', 'https://example.com/errors#{code}')")
    sql(f"ALTER DATABASE {DATABASE} SET lock_timeout = '300ms'")
    yield
    sql(f"ALTER DATABASE {DATABASE} RESET lock_timeout")
    sql("SELECT idempotency_configure('wait_timeout', NULL)")
    sql("SELECT idempotency_configure('error_url', NULL)")


def test_retry_waits_for_lock_timeout_and_gets_the_error_url(settings, service):
    key, has_begun, may_end = new_key(), threading.Event(), threading.Event()

    @service.handle
    def handler(context):
        has_begun.set()
        while not may_end.is_set():  # an event loop stays free meanwhile
            context.execute("SELECT pg_sleep(0.02)")

    with concurrent.futures.ThreadPoolExecutor(2) as threads:
        first = threads.submit(service.post, key)
        try:
            assert has_begun.wait(PATIENCE)
            retry = threads.submit(service.post, key).result(PATIENCE)
        finally:
            may_end.set()
    assert (first.result().status, retry.status, retry.headers["Retry-After"]) == (201, 409, "1")
    assert json.loads(retry.text)["type"] == "https://example.com/errors#request_in_progress"


def test_burst_does_not_stall(service, keyed):
    service.handle(lambda context: context.write(uuid.uuid4()))
    with concurrent.futures.ThreadPoolExecutor(BURST) as clients:
        statuses = list(clients.map(lambda _: service.post(keyed).status, range(BURST)))
    assert (statuses, len(effects())) == ([201] * BURST, BURST)
