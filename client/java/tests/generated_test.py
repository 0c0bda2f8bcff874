"""Runs generated handlers with and without a key, and compares what they respond and commit.

A handler is a list of steps, which GeneratedService.java performs under @IdempotentTransaction.
GENERATED_SEEDS=17:18 runs only the handler of seed 17, and GENERATED_SEEDS=0:5000 runs many.
"""

import os
import random
import re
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

# The steps that a key does change: their status with a key, and their words in the limits.
EXCEPTIONS = {
    "other_connection": (200, "other connections cannot see your rows"),
    "listener_reads_tenant": (200, "listeners miss their thread-local values"),
    "tenant_at_begin": (200, "select a tenant in an earlier filter"),
    "exception_handler_writes": (422, "`@ExceptionHandler`"),
    "aspect_renames": (200, "is saved with a warning"),
    "advice_renames": (500, "A change to an entity after the method"),
    "interceptor_renames": (500, "A change to an entity after the method"),
    "deferred_constraint": (500, "deferred constraint"),
    "before_commit_throws": (500, "failing before-commit listener"),
    "dry_run": (500, "`setRollbackOnly()`"),
    "before_commit_renames": (200, "lacks a before-commit listener's changes"),
    "forced_version": (200, "`OPTIMISTIC_FORCE_INCREMENT`"),
    "retried": (500, "`@Retryable`"),
    "fallback": (500, "a fallback that writes"),
    "queued": (500, "a fallback that writes"),
    "duplicate": (500, "After an exception"),
}
# No step causes these items of that list, so transaction_test.py and entities_test.py do.
OTHER_EXCEPTIONS = [
    "the reply to `COMMIT` is lost",
    "A rejected form",
    "A JSON or converted value",
    "lazy loading succeeds",
]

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
    groups = [WRITES, LISTENERS, ERRORS, list(EXCEPTIONS)]
    chosen = dice.choices(groups, weights=[12, 7, 2, 2], k=dice.randint(2, 6))
    return [dice.choice(group) for group in chosen]


def run(t: Trial, steps: list[str], key: str) -> Outcome:
    """Sends one request to tables in their first state, and waits for all of its connections."""
    t.execute(RESET)
    response = t.post(",".join(steps), "/steps", key=key, **UPLOAD)
    t.wait_until(lambda: t.post("", "/busy", key="").json() == 0, "the return of all connections")
    body = response.json() if response.status < 500 else {}  # with a key, a 5xx may be our own
    body.pop("timestamp", None)  # of Spring Boot's error page
    return Outcome(response.status, body, t.value(CHANGED_ROWS), response)


def run_with_a_key(t: Trial, steps: list[str]) -> Outcome:
    """Also checks what holds for every handler, including the exceptions."""
    key = new_key()
    first, retry = run(t, steps, key), run(t, steps, key)
    assert not first.response.is_replay
    if first.status >= 400:
        assert first.rows == written_apart(first.rows)
    if first.status >= 500:
        assert not retry.response.is_replay
    else:
        assert retry.response.is_replay
        assert (retry.status, retry.body, retry.rows) == (first.status, first.body, [])
    return first


def expect_as_without_a_key(t: Trial, steps: list[str], keyed: Outcome) -> None:
    plain = run(t, steps, key="")
    if plain.status >= 400:  # with a key, an error also undoes what an aspect has written
        plain.rows = written_apart(plain.rows)
    assert keyed == plain


def written_apart(rows: list[str]) -> list[str]:
    return [row for row in rows if row.startswith("apart")]


def name_of(seed: int) -> str:
    return f"seed {seed}: {' '.join(generate(seed))}"


@pytest.mark.parametrize("seed", SEEDS, ids=name_of)
def test_key_changes_nothing(t: Trial, seed: int) -> None:
    steps = generate(seed)
    keyed = run_with_a_key(t, steps)
    statuses = {EXCEPTIONS[step][0] for step in steps if step in EXCEPTIONS}
    # An exception with the status 500 may fail the request, but must not change a success.
    if not statuses or (statuses == {500} and keyed.status != 500):
        expect_as_without_a_key(t, steps, keyed)


@pytest.mark.parametrize("step", WRITES + LISTENERS + ERRORS)
def test_key_does_not_change_a_single_step(t: Trial, step: str) -> None:
    """A generated handler can end before it reaches a step, so each step also runs alone."""
    expect_as_without_a_key(t, ["jdbc", step], run_with_a_key(t, ["jdbc", step]))


@pytest.mark.parametrize("step", EXCEPTIONS)
def test_exception_still_differs(t: Trial, step: str) -> None:
    keyed = run_with_a_key(t, ["jdbc", step])
    assert keyed.status == EXCEPTIONS[step][0]
    assert keyed != run(t, ["jdbc", step], key="")


def test_limits_list_the_same_exceptions() -> None:
    limits = (ROOT / "client/docs/limits.md").read_text()
    section = limits.partition("\n## Spring\n")[2].partition("\n## ")[0]
    items = [" ".join(item.split()) for item in re.findall(r"^- .*(?:\n  .*)*", section, re.M)]
    phrases = [*OTHER_EXCEPTIONS, *(phrase for _, phrase in EXCEPTIONS.values())]
    assert [phrase for phrase in phrases if not any(phrase in item for item in items)] == []
    assert [item for item in items if not any(phrase in item for phrase in phrases)] == []
