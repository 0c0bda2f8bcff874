"""A keyed success has committed what its handler would have committed without the package.

RANDOM_HANDLERS is the number of programs for all drivers together, and RANDOM_SEED chooses them.
With RANDOM_SURVEY=yes, the run counts all differences, and does not shrink the first one.
"""

import logging
import os
import warnings

import hypothesis
import pytest
from database import sql
from random_handlers import programs
from random_handlers.interpreters import SCHEMA
from random_handlers.judge import Difference, Judge, tally

SHAPES = {
    "django": [programs.SEQUENTIAL] * 9 + [programs.STEPS],
    "flask": [programs.SEQUENTIAL, programs.INTERLEAVED] * 3 + [programs.STEPS],
    "fastapi-async": [
        programs.SEQUENTIAL,
        programs.INTERLEAVED,
        programs.PARALLEL,
        programs.UNAWAITED,
        programs.STEPS,
    ],
}
PER_DRIVER = -(-int(os.environ.get("RANDOM_HANDLERS", 450)) // len(SHAPES))
SEED = int(os.environ.get("RANDOM_SEED", 1))
IS_SURVEY = "RANDOM_SURVEY" in os.environ
BATCH = 500  # Hypothesis remembers all examples of a run


@pytest.fixture(scope="module")
def tables(own_database):
    sql(SCHEMA)


@pytest.fixture(params=SHAPES)
def kind(request):
    return request.param


@pytest.fixture
def judge(tables, start, kind, monkeypatch):
    """Only the judge gets the log, because pytest would format and keep each traceback."""
    judge = Judge(start, kind)
    monkeypatch.setattr(logging.getLogger(), "handlers", [logging.NullHandler()])
    monkeypatch.setattr(logging.getLogger("pg_idempotency"), "handlers", [judge.log])
    for name in "pg_idempotency", "django", "services":
        monkeypatch.setattr(logging.getLogger(name), "propagate", False)
    monkeypatch.setattr(logging.getLogger("django"), "handlers", [logging.NullHandler()])
    monkeypatch.setattr(logging.getLogger("services"), "disabled", True)
    yield judge
    judge.stop()


def run_batch(judge, kind, seed, size):
    @hypothesis.seed(seed)
    @hypothesis.settings(
        max_examples=size,
        deadline=None,
        database=None,
        suppress_health_check=list(hypothesis.HealthCheck),
        report_multiple_bugs=False,
    )
    @hypothesis.given(programs.programs(SHAPES[kind]))
    def check(program):
        try:
            tally[judge.verdict_on(program)] += 1
        except Difference as difference:
            tally[f"silent difference in {kind}, {difference.kind}"] += 1
            if not IS_SURVEY:
                raise
            print(f"{program}\n  {difference}")

    check()


@pytest.mark.all_frameworks
def test_handlers_commit_what_they_would_without_the_package(judge, kind):
    before = tally.copy()
    warnings.simplefilter("ignore")  # SQLAlchemy frowns at some programs
    for start in range(0, PER_DRIVER, BATCH):
        run_batch(judge, kind, f"{SEED} {start}", min(BATCH, PER_DRIVER - start))
        sql("VACUUM written, parents")
    verdicts = tally - before
    assert not [verdict for verdict in verdicts if verdict.startswith("silent")]
    assert verdicts["same"] > 0.6 * sum(verdicts.values())  # refusing everything is no solution
