"""No thread waits for an attempt that began before its own process did."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Any

import pytest
from database import new_key, sql
from own_commits import Pause, code_of, configured
from test_own_commits_accidents import several_processes  # noqa: F401

from pg_idempotency._own_commits import process_age
from pg_idempotency._store.store import Store


@pytest.mark.usefixtures("several_processes")
@pytest.mark.parametrize("age, waits", [(1, False), (3600, True)], ids=["new", "old"])
def test_only_an_older_process_waits_for_an_attempt(
    start: Callable[..., Any], kind: str, age: int, waits: bool, monkeypatch: Any, caplog: Any
) -> None:
    pause, key, claim, replies = Pause(), new_key(), Store.claim, []

    def claim_and_note(*arguments: Any) -> Any:
        replies.append(claim(*arguments))
        if len(replies) == 2:  # the retry has waited
            pause.is_over.set()
        return replies[-1]

    monkeypatch.setattr("pg_idempotency.django._stores", {})
    monkeypatch.setattr("pg_idempotency._base.log._warned", {})
    with configured("wait_timeout", "2 minutes"):
        service = start(kind, atomic=False)
        service.handle(lambda context: pause() or context.mark_effect())
        with pause.during(lambda: service.post(key)):
            sql("UPDATE idempotency_keys SET created_at = created_at - interval '1 minute'")
            monkeypatch.setattr(process_age, "_began", time.monotonic() - age)
            monkeypatch.setattr(Store, "claim", claim_and_note)
            retry = service.post(key)
    if waits or kind == "fastapi-async":  # an async engine waits without a thread
        assert retry.is_replay
    else:
        assert (code_of(retry), len(replies)) == ((409, "request_in_progress"), 1)
        assert retry.headers["Retry-After"] == "1"
        assert "began before this process" in caplog.text


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_worker_is_younger_than_the_process_that_has_forked_it(monkeypatch: Any) -> None:
    monkeypatch.setattr(process_age, "_began", time.monotonic() - 7200)
    worker = os.fork()
    if worker == 0:
        os._exit(int(process_age.seconds() > 3600))
    assert (os.waitpid(worker, 0)[1], process_age.seconds() > 3600) == (0, True)
