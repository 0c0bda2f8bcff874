"""Which retries wait for an attempt of another process that is older than the wait limit."""

from __future__ import annotations

import json
from typing import Any
from unittest import mock

import pytest

from pg_idempotency._own_commits import process_age, waiting
from pg_idempotency._store.store import Reply

REPLAY = Reply("send", 201, {"Idempotent-Replay": "true"}, b"{}")


@pytest.fixture(autouse=True)
def clock(monkeypatch: Any) -> mock.Mock:
    """Returns the age of the process in seconds."""
    seconds = mock.Mock(return_value=30)
    monkeypatch.setattr(waiting, "time", mock.Mock(monotonic=seconds))
    monkeypatch.setattr(process_age, "seconds", seconds)
    monkeypatch.setattr(waiting, "_slow_wait", waiting.SlowWait())
    return seconds


def in_progress(age: int, headers: dict[str, str] | None = None) -> Reply:
    body = json.dumps({"code": "request_in_progress", "age_ms": 1000 * age})
    return Reply("send", 409, headers or {}, body.encode())


def retry(takes_thread: bool = True) -> waiting.Waiting:
    return waiting.Waiting(mock.Mock(), takes_thread)


def test_one_retry_waits_at_a_time() -> None:
    first = retry()
    assert first.is_allowed_after(in_progress(15))
    assert not retry().is_allowed_after(in_progress(15))
    assert first.is_allowed_after(in_progress(15))
    first.close(REPLAY)
    assert retry().is_allowed_after(in_progress(15))


def test_no_thread_waits_for_an_attempt_from_before_this_process() -> None:
    assert not retry().is_allowed_after(in_progress(31))


def test_wait_in_vain_is_not_repeated_for_earlier_attempts(clock: mock.Mock) -> None:
    first = retry()
    assert first.is_allowed_after(in_progress(15))
    clock.return_value = 45
    first.close(in_progress(30))
    assert not retry().is_allowed_after(in_progress(16))
    assert retry().is_allowed_after(in_progress(14))


def test_all_retries_wait_if_that_takes_no_thread() -> None:
    assert all(retry(takes_thread=False).is_allowed_after(in_progress(31)) for _ in range(2))


def test_stored_409_of_a_handler_is_no_reason_to_wait() -> None:
    assert not retry().is_allowed_after(in_progress(15, {"Idempotent-Replay": "true"}))
