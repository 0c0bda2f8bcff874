"""Runs generated handlers with and without a key, and compares what they respond and commit.

A handler is a list of steps, which GeneratedService.java performs under @IdempotentTransaction.
GENERATED_SEEDS=17:18 runs only the handler of seed 17, and GENERATED_SEEDS=0:5000 runs many.
"""

import os
import random
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from client import Response
from java_services import BUILD, JAVAC, ROOT, serving
from trial import Trial, new_key

SEEDS = range(*map(int, os.environ.get("GENERATED_SEEDS", "0:80").split(":")))

WRITES = ["jdbc", "persist", "rename", "count", "savepoint", "aspect_writes"]
WRITES += ["apart", "apart_fails"]
LISTENERS = ["before_commit", "after_commit", "after_rollback", "listener_reads_upload"]
ERRORS = ["declined", "checked", "missing", "caught", "returns_400"]

# These steps would notice if a key moved the beginning or the end of the transaction.
SURROUNDINGS = """other_connection listener_reads_tenant tenant_at_begin exception_handler_writes
    aspect_renames advice_renames interceptor_renames deferred_constraint before_commit_throws
    dry_run before_commit_renames forced_version retried fallback queued duplicate""".split()

TABLES = """
    CREATE TABLE public.items (id uuid PRIMARY KEY, name text UNIQUE, version int);
    CREATE TABLE public.notes (name text);
    CREATE TABLE public.deferred (number int UNIQUE INITIALLY DEFERRED);
    GRANT ALL ON items, notes, deferred TO service"""
RESET = """
    DELETE FROM notes;
    DELETE FROM items;
    INSERT INTO items VALUES ('00000000-0000-0000-0000-000000000000', 'first', 0)"""
CHANGED_ROWS = """
    SELECT ARRAY(TABLE notes
                 UNION ALL
                 SELECT name || ' v' || version FROM items WHERE (name, version) <> ('first', 0)
                 ORDER BY 1)"""
UPLOAD = {
    "content_type": "multipart/form-data; boundary=b",
    "body": b'--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
    b"hello\r\n--b--\r\n",
}


@dataclass
class Outcome:
    status: int
    body: Any
    rows: list[str]
    response: Response = field(compare=False, repr=False)


@pytest.fixture(name="t", scope="module")
def trial(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Trial]:
    folder = tmp_path_factory.mktemp("generated")
    classes = f"{folder}:{BUILD}/boot:{BUILD}/boot/*"
    source = ROOT / "client/java/tests/GeneratedService.java"
    subprocess.run([*JAVAC, "-d", folder, "-cp", classes, source], check=True)
    arguments = "-cp", classes, "generated.GeneratedService", "--spring.profiles.active=jpa"
    with serving(folder, *arguments) as service, service.trial() as t:
        t.execute(TABLES)
        yield t
        t.execute("DROP TABLE items, notes, deferred")


def generate(seed: int) -> list[str]:
    dice = random.Random(seed)
    groups = [WRITES, LISTENERS, ERRORS, SURROUNDINGS]
    chosen = dice.choices(groups, weights=[12, 7, 2, 5], k=dice.randint(2, 6))
    return [dice.choice(group) for group in chosen]


def run(t: Trial, steps: list[str], key: str) -> Outcome:
    """Sends one request to tables in their first state, and waits for all of its connections."""
    t.execute(RESET)
    response = t.post(",".join(steps), "/steps", key=key, **UPLOAD)
    t.wait_until(lambda: t.post("", "/busy", key="").json() == 0, "the return of all connections")
    body = response.json()
    body.pop("timestamp", None)  # of Spring Boot's error page
    return Outcome(response.status, body, t.value(CHANGED_ROWS), response)


def expect_only_the_retry_to_differ(t: Trial, steps: list[str]) -> None:
    key = new_key()
    first, retry = run(t, steps, key), run(t, steps, key)
    assert not first.response.is_replay
    assert first == run(t, steps, key="")
    if first.status >= 500:
        assert (retry, retry.response.is_replay) == (first, False)
    else:
        assert retry.response.is_replay
        assert (retry.status, retry.body, retry.rows) == (first.status, first.body, [])


def name_of(seed: int) -> str:
    return f"seed {seed}: {' '.join(generate(seed))}"


@pytest.mark.parametrize("seed", SEEDS, ids=name_of)
def test_key_changes_nothing(t: Trial, seed: int) -> None:
    expect_only_the_retry_to_differ(t, generate(seed))


@pytest.mark.parametrize("step", WRITES + LISTENERS + ERRORS + SURROUNDINGS)
def test_key_does_not_change_a_single_step(t: Trial, step: str) -> None:
    """A generated handler can end before it reaches a step, so each step also runs alone."""
    expect_only_the_retry_to_differ(t, ["jdbc", step])
