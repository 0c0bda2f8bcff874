"""Seeded random calls give the same results, errors and rows with the shortcut as without it.

Two sessions take turns in each of two databases, so they also meet each other's locks and
snapshots. CALLS sets the number of calls for each seed.
"""

from __future__ import annotations

import collections
import json
import os
import random
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import pytest
from sessions import EVERYTHING, PRINCIPAL, Database, Rows, Server, Session, request_of

PRINCIPALS = [PRINCIPAL, PRINCIPAL, PRINCIPAL, uuid.UUID(int=2)]
LEVELS = ["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
# Times depend on the clock, so only whole hours count. The row for a lost mark has a random id.
ROWS = """SELECT principal_id, key, action, request_sha256, state, response_status,
      CASE WHEN state = 'completed' OR response_body ? 'takeover_seconds' THEN resource_id END,
      CASE WHEN state = 'completed' THEN response_body
        ELSE response_body - '{keep_until, expires_at}'::text[] END,
      round((extract(epoch FROM expires_at) - extract(epoch FROM created_at)) / 3600)
    FROM idempotency_keys WHERE key >= %s ORDER BY 1, 2"""
RESULT = "outcome, response_status, response_body, resource_id"


@dataclass
class Client:
    """One session in each database."""

    sessions: list[Session]
    levels: list[str]
    claims: list[str] = field(default_factory=list)
    ids: tuple[uuid.UUID, uuid.UUID] = (PRINCIPAL, PRINCIPAL)
    attempt: uuid.UUID | None = None


class Calls:
    def __init__(self, seed: int, clients: list[Client]) -> None:
        self.random = random.Random(seed)
        self.clients = clients
        self.client = clients[0]
        self.began = datetime.now(UTC)
        self.number = 0
        self.seen: collections.Counter[str] = collections.Counter()

    def agree(self, subject: object, outcomes: list[Rows | str]) -> Rows:
        usual, audited = outcomes
        assert usual == audited, f"call {self.number}: {subject}\n{usual}\n{audited}"
        if isinstance(usual, str):
            self.seen[usual[:5]] += 1
            if self.random.random() < 0.3:
                self.run("ROLLBACK TO handler")
            else:
                self.run("ROLLBACK")
            return []
        self.seen.update(row[0] for row in usual if row and isinstance(row[0], str))
        return usual

    def run(self, sql: str, *values: object) -> Rows:
        outcomes = [session.outcome(sql, *values) for session in self.client.sessions]
        return self.agree((sql, values), outcomes)

    def some_ids(self) -> tuple[uuid.UUID, uuid.UUID]:
        key = uuid.UUID(int=self.number // 10 + self.random.randrange(3), version=4)
        return self.random.choice(PRINCIPALS), key

    def text(self) -> str:
        """The longer texts go to the TOAST table."""
        return self.random.randbytes(self.random.choice([2, 2, 2, 300, 3000])).hex()

    def request_arguments(self) -> list[object]:
        return [*self.client.ids, self.text(), self.random.choice([b"\xab", b"\xab", b"b"]) * 32]

    def time(self) -> datetime:
        return self.began + timedelta(hours=self.random.choice([0, 0, 0, -30, 30]))

    def start_transaction(self) -> None:
        self.run("COMMIT")
        self.run(f"BEGIN ISOLATION LEVEL {self.random.choice(self.client.levels)}; SELECT")

    def end_transaction(self) -> None:
        self.run(self.random.choice(["COMMIT", "COMMIT", "ROLLBACK"]))

    def begin(self) -> None:
        self.client.ids = self.some_ids()
        begin = f"SELECT {RESULT} FROM idempotency_begin(%s, %s, %s, %s, '1 day', %s)"
        self.run(begin, *self.request_arguments(), self.time())

    def complete(self) -> None:
        body = self.random.choice([None, json.dumps([self.text()])])
        resource_id = self.random.choice([None, PRINCIPAL])
        self.run(
            "SELECT idempotency_complete(%s, %s, 201, %s, %s)", *self.client.ids, body, resource_id
        )

    def save_final(self) -> None:
        self.client.ids = self.some_ids()
        save = f"SELECT {RESULT} FROM idempotency_save_final(%s, %s, %s, %s, 404, %s)"
        self.run(save, *self.request_arguments(), json.dumps([self.text()]))

    def open(self, **members: object) -> None:
        client = self.client
        ids = self.some_ids()
        request = request_of(*ids, **members)
        # Whether a retry should still wait depends on the clock.
        call = "SELECT replace(next, 'wait', 'send'), status, claim::text FROM idempotency_open(%s)"
        outcomes = [session.outcome(call, request) for session in client.sessions]
        shown = [one if isinstance(one, str) else [one[0][:2]] for one in outcomes]
        if self.agree(request, shown) == [("run", None)]:
            client.claims = [outcome[0][2] for outcome in outcomes]
            client.ids = ids
            client.attempt = json.loads(request).get("attempt")

    def open_step(self) -> None:
        self.open(step=self.random.choice("ab"))

    def open_attempt(self) -> None:
        if self.random.random() < 0.2:
            self.run("SET idempotency.unknown_outcome_ttl = '3 days'")
        attempt = uuid.UUID(int=self.random.getrandbits(128))
        self.open(attempt=attempt, mark_first=self.random.random() < 0.3)
        self.run("RESET idempotency.unknown_outcome_ttl")

    def mark(self) -> None:
        attempt = self.client.attempt if self.random.random() < 0.9 else None
        self.run(
            "SELECT idempotency_mark(%s, %s, %s, true)", *self.client.ids, attempt or PRINCIPAL
        )

    def close(self) -> None:
        response = {"status": self.random.choice([201, 201, 201, 404, 500])}
        if self.client.attempt:
            response["marked"] = self.random.random() < 0.8
        else:
            response["undone"] = self.random.random() < 0.2
        values = json.dumps(response), json.dumps([self.text()]).encode()
        call = "SELECT next, status, headers::text FROM idempotency_close(%s, %s, %s)"
        pairs = zip(self.client.sessions, self.client.claims)
        if outcomes := [session.outcome(call, claim, *values) for session, claim in pairs]:
            self.agree(response, outcomes)

    def work(self) -> None:
        principal, key = self.client.ids
        statements = [
            "SAVEPOINT handler",
            "SAVEPOINT handler; INSERT INTO effects DEFAULT VALUES",
            "ROLLBACK TO handler",
            "RELEASE handler",
            f"UPDATE principals SET id = id WHERE id = '{principal}'",
            f"DELETE FROM principals WHERE id = '{PRINCIPALS[-1]}'",
            f"INSERT INTO principals VALUES ('{PRINCIPALS[-1]}') ON CONFLICT DO NOTHING",
            f"SELECT FROM idempotency_keys WHERE key = '{key}' FOR UPDATE",
            f"UPDATE idempotency_keys SET action = 'b' WHERE key = '{key}'",
            f"DELETE FROM idempotency_keys WHERE key = '{key}'",
        ]
        self.run(self.random.choice(statements))

    def make(self, count: int) -> None:
        """Each client follows scripts, which other calls interrupt."""
        scripts = [
            [self.start_transaction, self.begin, self.complete, self.end_transaction],
            [self.start_transaction, self.open, self.work, self.close, self.end_transaction],
            [self.start_transaction, self.open_step, self.close, self.end_transaction],
            [
                self.open_attempt,
                self.start_transaction,
                self.mark,
                self.end_transaction,
                self.close,
            ],
            [self.open_attempt, self.mark, self.close, self.mark],
            [self.save_final],
        ]
        interruptions = [self.work, self.work, self.mark, self.complete, self.close]
        pending: list[list[Callable[[], None]]] = [[] for _ in self.clients]
        for self.number in range(count):
            turn = self.random.randrange(len(self.clients))
            self.client = self.clients[turn]
            script = pending[turn] = pending[turn] or self.random.choice(scripts).copy()
            is_interrupted = self.random.random() < 0.15
            (self.random.choice(interruptions) if is_interrupted else script.pop(0))()
            if self.number % 10 == 9:
                self.run(ROWS, uuid.UUID(int=self.number // 10, version=4))


def client_of(usual: Database, audited: Database, levels: list[str]) -> Client:
    client = Client([usual.connect(), audited.connect(audited=True)], levels)
    for session in client.sessions:
        session.rows("SET lock_timeout = 5")
    return client


@pytest.mark.parametrize("seed", range(3))
def test_both_paths_agree(server: Server, seed: int) -> None:
    with server.new_database() as usual, server.new_database() as audited:
        # With one serializable client, no result depends on how coarse the predicate locks are.
        clients = [client_of(usual, audited, levels) for levels in (LEVELS, LEVELS[:-1])]
        calls = Calls(seed, clients)
        calls.make(int(os.environ.get("CALLS", 2000)))
        calls.run("ROLLBACK")
        calls.run(ROWS, uuid.UUID(int=0))
        assert {what for one in usual.sessions for what in one.shortcuts} == EVERYTHING
        assert not any(one.shortcuts for one in audited.sessions)
        usual_outcomes = {"started", "replay", "reuse", "in_progress", "commit", "stored"}
        assert calls.seen.keys() >= usual_outcomes | {"IK001", "IK008", "23503", "40001"}
