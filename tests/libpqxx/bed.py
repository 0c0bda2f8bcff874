"""Starts service.cpp, and reads the tables of setup.sql."""

import contextlib
import os
import subprocess
import urllib.parse
from collections.abc import Iterator
from pathlib import Path

import psycopg
from script import Action, action, sql
from trial import Target, Trial

TABLES = ["public.items", "public.parts", "public.seats", "other.items"]
ORPHAN = sql("INSERT INTO parts VALUES (1)")
PARENT = sql("INSERT INTO items VALUES (1)")


@contextlib.contextmanager
def running_service(conninfo: str, log: Path, name: str = "test") -> Iterator[Target]:
    options = f"dbname={name} sslmode=disable gssencmode=disable"
    command = [os.environ["SERVICE"], f"{conninfo} {options}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log.open("a")) as service:
        assert service.stdout
        url = urllib.parse.urlsplit(service.stdout.readline().split()[-1].decode())
        database = psycopg.connect(dbname=name, autocommit=True)
        try:
            yield Target([url], database, psycopg.connect(dbname=name), timeout=120)
            assert service.poll() is None, log.read_text()
        finally:
            service.terminate()


def block(verb: str, *actions: Action) -> Action:
    return action(verb, "", *actions)


def data_layer(library: str, function: str) -> list[tuple[str, str]]:
    return [
        ("Library", str(Path(os.environ["SERVICE"]).with_name(library))),
        ("Function", function),
    ]


def take_rows(t: Trial) -> list[list[str]]:
    """Returns the rows of each table, and deletes them."""
    deletes = [f"t{i} AS (DELETE FROM {name} r RETURNING r::text)" for i, name in enumerate(TABLES)]
    arrays = [f"ARRAY(SELECT r FROM t{i} ORDER BY 1)" for i in range(len(TABLES))]
    return list(t.value(f"WITH {', '.join(deletes)} SELECT json_build_array({', '.join(arrays)})"))


def take_work(t: Trial, checks_hooks: bool = False) -> list[list[str]]:
    """Returns the rows and the effects of a random handler, and deletes them.

    A handler writes a promise beside each hook. So a hook has to run if its promise commits.
    """
    effects = t.take_effects()
    hooks = [name for name in effects if name.startswith("kept ")]
    if checks_hooks:
        assert hooks == [f"kept {name}" for name in effects if name.startswith("promise ")]
    return [*take_rows(t), [name for name in effects if name not in hooks]]
