"""A payment provider for test_payments.py. It gives one result per key, and can have accidents."""
from __future__ import annotations

import uuid
from collections.abc import Callable

CONFLICT = "DO $$ BEGIN RAISE EXCEPTION 'conflict' USING ERRCODE = '40001'; END $$"
DECLINED = 13  # an amount


class BankError(Exception):
    """An HTTP client throws it. Each application here turns it into a response with the status of the provider, as careless people do."""

    def __init__(self, status: int) -> None:
        super().__init__(f'the bank says {status}')
        self.status = status


class Bank:
    """A provider that gives one result per key."""

    def __init__(self) -> None:
        self.charges: dict[str, str] = {}
        self.calls = 0
        self.thinks: Callable[[], object] = lambda: None
        self.accidents: dict[str, Exception] = {}  # by place
        self.conflicts = 0
        self.jobs: list[str] = []

    def passes(self, place: str) -> None:
        if place in self.accidents:
            raise self.accidents.pop(place)

    def charge(self, key: str, amount: int) -> str | None:
        self.calls += 1
        self.thinks()
        self.passes('bank')
        return None if amount == DECLINED else self.charges.setdefault(key, f'charge {uuid.uuid4()}')

    def statement(self) -> str:
        """The first one of a step."""
        self.conflicts -= 1
        return CONFLICT if self.conflicts >= 0 else 'SELECT 1'


bank = Bank()
