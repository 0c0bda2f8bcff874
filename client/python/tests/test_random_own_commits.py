"""Generated handlers with own commits, also with a connection that is cut or killed.

RANDOM_HANDLERS is the number of programs for all drivers together, and RANDOM_SEED chooses them.
"""

import logging
import os
import random
import warnings

import hypothesis
import pytest
from database import sql
from proxy import Fate
from random_handlers import programs
from random_handlers.interpreters import SCHEMA
from random_handlers.judge import Difference
from random_handlers.own_commits_judge import KILL, OwnCommitsJudge

from pg_idempotency._own_commits import watcher
from pg_idempotency._own_commits.statements import Treatment

IN_ONE_TASK = [programs.SEQUENTIAL, programs.INTERLEAVED]
SHAPES = {
    "django": [programs.SEQUENTIAL],
    "flask": IN_ONE_TASK,
    "fastapi-async": [*IN_ONE_TASK, programs.PARALLEL, programs.UNAWAITED],
}
PER_DRIVER = -(-int(os.environ.get("RANDOM_HANDLERS", 75)) // len(SHAPES))
SEED = int(os.environ.get("RANDOM_SEED", 1))
FATES = [Fate.LOSE_REQUEST, Fate.LOSE_REPLY] * 4 + [KILL]


@pytest.fixture(scope="module")
def tables(own_database):
    sql(SCHEMA)


@pytest.fixture(params=SHAPES)
def kind(request):
    return request.param


@pytest.fixture
def judge(tables, proxy, start, kind):
    warnings.simplefilter("ignore")  # SQLAlchemy frowns at some programs
    logging.disable()  # pytest would format and keep each traceback
    options = {} if kind == "django" else {"engine_options": {"pool_pre_ping": True}}
    yield OwnCommitsJudge(start(kind, atomic=False, **options), proxy)
    logging.disable(logging.NOTSET)


def run_programs(judge, kind, count, phases=tuple(hypothesis.Phase)):
    """Returns for each accident whether it has left rows."""
    accidents = []

    @hypothesis.seed(SEED)
    @hypothesis.settings(
        max_examples=count,
        deadline=None,
        database=None,
        phases=phases,
        suppress_health_check=list(hypothesis.HealthCheck),
        report_multiple_bugs=False,
    )
    @hypothesis.given(programs.programs(SHAPES[kind]))
    def check(program):
        judge.compare(program)
        chance = random.Random(repr(program))  # Hypothesis would prefer the first round trip
        if program.shape != programs.UNAWAITED:
            accidents.append(judge.disturb(chance.randrange(1000), chance.choice(FATES)))

    check()
    return accidents


@pytest.mark.all_frameworks
def test_handlers_run_as_without_a_key_and_rows_imply_a_mark(judge, kind):
    assert any(run_programs(judge, kind, PER_DRIVER))


@pytest.mark.parametrize("kind", ["django"])
def test_judge_finds_a_watcher_that_misses_statements(judge, kind, monkeypatch):
    monkeypatch.setattr(watcher, "treatment_of", lambda *_: Treatment.UNTOUCHED)
    with pytest.raises(Difference, match="would repeat rows"):
        run_programs(judge, kind, 200, [hypothesis.Phase.generate])


@pytest.mark.parametrize("kind", ["flask"])
def test_judge_finds_a_watcher_that_misses_commits(judge, kind, monkeypatch):
    monkeypatch.setattr(watcher.Watcher, "_commit", lambda self, driver, send, has_keys: send())
    with pytest.raises(Difference, match="would repeat rows"):
        run_programs(judge, kind, 200, [hypothesis.Phase.generate])
