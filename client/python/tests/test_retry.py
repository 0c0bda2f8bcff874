"""The decisions that every library shares."""
import json
import pathlib

import pytest

from pg_idempotency import retry
from pg_idempotency.failure import DatabaseFailure

VECTORS = pathlib.Path(__file__).resolve().parents[3] / "tests/vectors/decisions.json"
OUTCOMES = {
    retry.Decision.RUN_AGAIN: (retry.ATTEMPTS, 503),
    retry.Decision.UNAVAILABLE: (1, 503),
    retry.Decision.ERROR: (1, 500),
}


@pytest.mark.parametrize(
    "vector", json.loads(VECTORS.read_text())["decisions"], ids=lambda vector: vector["name"]
)
def test_decision_follows_the_sqlstate_of_a_wrapped_error(vector):
    wrapper = Exception("an ORM")
    wrapper.__cause__ = Exception("a driver")
    wrapper.__cause__.sqlstate = vector["sqlstate"]
    failure = DatabaseFailure(wrapper, is_lost=vector["sqlstate"] is None)
    assert OUTCOMES[retry.decide(failure)] == (vector["attempts"], vector["status"])
