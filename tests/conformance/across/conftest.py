"""Gives each test of this folder a user and a key of its own."""

import contextlib
from collections.abc import Iterator

import psycopg
import pytest
from trial import Target, Trial


@pytest.fixture(scope="session")
def database() -> Target:
    connection = psycopg.connect(autocommit=True)
    return Target([], connection, connection, timeout=120)


@pytest.fixture
def t(database: Target) -> Iterator[Trial]:
    with contextlib.closing(Trial(database)) as trial:
        yield trial
