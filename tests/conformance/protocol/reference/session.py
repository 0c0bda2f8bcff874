"""The database and the library, as a handler sees them with either guarantee or without a key."""
import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, Protocol

import psycopg
from store import Members

Cursor = psycopg.Cursor[tuple[Any, ...]]
Hook = Callable[[], None]


class Database(Protocol):
    """The pool of the application, or one of its transactions."""

    def execute(self, statement: str) -> Cursor:
        ...

    def transaction(self) -> AbstractContextManager["Database"]:
        """Commits at the end of the block, and rolls back after an exception."""


@dataclass
class Session:
    """One run of a handler or of a step."""

    pool: Database
    claim: Members
    mark_effect: Callable[[], None] = lambda: None
    hooks: list[Hook] = field(default_factory=list)


def run_hooks(hooks: list[Hook]) -> None:
    for hook in hooks:
        try:
            hook()
        except Exception:
            logging.exception("a hook has failed")
