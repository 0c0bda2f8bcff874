"""Keeps the imports of version 1.3 working, which had all modules at the top of the package.

An old module path reads and writes the attributes of today's module, so mock.patch() works too. A
module is imported only when somebody asks for it. The package itself never uses an old path.
"""

from __future__ import annotations

import importlib
import importlib.abc
import importlib.machinery
import sys
from types import ModuleType

PACKAGE = "pg_idempotency"

MODULES = {
    "asgi": "_adapters.asgi",
    "attempts": "_exchange.keyed_transaction",
    "canonical_json": "_fingerprint.canonical_json",
    "commits": "_transaction.local_state",
    "copies": "_exchange.turns",
    "cursor": "_sql.driver",
    "django_request": "_adapters.django_request",
    "django_transaction": "_adapters.django_transaction",
    "django_users": "_adapters.django_users",
    "django_view": "_adapters.django_view",
    "driver": "_sql.driver",
    "fastapi_dependency": "_adapters.fastapi_dependency",
    "fastapi_routing": "_adapters.fastapi_routing",
    "form_parts": "_fingerprint.form_parts",
    "lent": "_adapters.lent",
    "locks": "_transaction.advisory_locks",
    "loop_runner": "_adapters.loop_runner",
    "messages": "_exchange.messages",
    "private": "_adapters.private",
    "routes": "_exchange.routes",
    "runner": "_exchange.runner",
    "savepoints": "_transaction.savepoints",
    "sessions": "_adapters.sessions",
    "sharing": "_transaction.guard",
    "state": "_exchange.handler",
    "statements": "_sql.sql_text",
    "threads": "_adapters.threads",
    "turns": "_transaction.scheduler",
    "wsgi": "_exchange.routes",
}

# Names that have changed, or have not stayed with their module. One that is still a file calls
# keep_old_names().
NAMES = {
    "asgi.again": "_retired.again",
    "attempts.failed": "_exchange.handler.failed",
    "attempts.run_hooks": "_retired.run_hooks",
    "attempts.unavailable": "_exchange.handler.unavailable",
    "commits.HAS_DEFERRABLE_CONSTRAINTS": "store.HAS_DEFERRABLE_CONSTRAINTS",
    "commits.IS_WRITTEN": "_retired.IS_WRITTEN",
    "copies.Copies": "_exchange.turns.Turns",
    "driver.literal": "_quoting.literal",
    "exchange.NO_STATEMENT": "_exchange.keyed_transaction.NO_STATEMENT",
    "fastapi_routing.IS_SERVED": "_retired.IS_SERVED",
    "flask.START": "forms.START",
    "form_parts.PARAMETER": "_fingerprint.bodies.PARAMETER",
    "form_parts.QUOTED": "_retired.QUOTED",
    "forms.IN_MEMORY": "forms.START",
    "forms.Rewound": "_retired.Rewound",
    "installation.START": "installation.BEGIN",
    "locks.WRITE_LOCKS": "_transaction.savepoints.WRITE_LOCKS",
    "locks.has_written": "_transaction.savepoints.has_written",
    "private.django_set_form": "_retired.django_set_form",
    "sharing.SharedConnection": "_transaction.guard.Guard",
    "sqlalchemy.OPEN_WRITES": "sqlalchemy.OPEN_SESSION",
    "store.WAIT_TIMEOUT": "_retired.WAIT_TIMEOUT",
    "store.request_members": "_exchange.messages.request_members",
    "store.response_facts": "_exchange.messages.response_facts",
    "turns.TaskTurns": "_transaction.scheduler.TaskScheduler",
    "turns.Turns": "_transaction.scheduler.Scheduler",
    "wsgi.bytes_of": "_exchange.routes.wsgi_bytes_of",
    "wsgi.path_of": "_exchange.routes.wsgi_path_of",
}


def keep_old_paths() -> None:
    """The package calls this once."""
    sys.meta_path.append(Finder())
    sys.modules[PACKAGE].__class__ = Package


def keep_old_names(module: str) -> None:
    """A file that has lost a name calls this with its __name__."""
    sys.modules[module].__class__ = ForwardingModule


class Finder:
    """Python asks it last, for a module that has no file."""

    def find_spec(
        self, fullname: str, path: object = None, target: object = None
    ) -> importlib.machinery.ModuleSpec | None:
        package, _, name = fullname.partition(".")
        if package != PACKAGE or name not in MODULES:
            return None
        return importlib.machinery.ModuleSpec(fullname, Loader())


class Loader(importlib.abc.Loader):
    def create_module(self, spec: importlib.machinery.ModuleSpec) -> ModuleType:
        return ForwardingModule(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """Sets __all__, because import * would find no attributes."""
        old = _short_name_of(module)
        names = [name for name in vars(_imported(MODULES[old])) if not name.startswith("_")]
        names += [path.partition(".")[2] for path in NAMES if path.startswith(f"{old}.")]
        vars(module)["__all__"] = names


class Package(ModuleType):
    """An import of a framework's module used to make all others attributes of the package."""

    def __getattr__(self, name: str) -> ModuleType:
        if name not in MODULES:
            raise AttributeError(f"module {PACKAGE!r} has no attribute {name!r}")
        return _imported(name)


class ForwardingModule(ModuleType):
    def __getattr__(self, name: str) -> object:
        home = _home_of(self, name)
        if home is None:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(*home)

    def __setattr__(self, name: str, value: object) -> None:
        home = _home_of(self, name)
        if home is None:
            super().__setattr__(name, value)
        else:
            setattr(*home, value)

    def __delattr__(self, name: str) -> None:
        home = _home_of(self, name)
        if home is None:
            super().__delattr__(name)
        else:
            delattr(*home)

    def __dir__(self) -> list[str]:
        return [*vars(self), *vars(self).get("__all__", ())]


def _home_of(module: ModuleType, name: str) -> tuple[ModuleType, str] | None:
    """Today's module and name of an attribute. None if it has not moved."""
    old = _short_name_of(module)
    if f"{old}.{name}" in NAMES:
        path, _, new_name = NAMES[f"{old}.{name}"].rpartition(".")
        return _imported(path), new_name
    if old in MODULES and not name.startswith("__"):
        return _imported(MODULES[old]), name
    return None


def _short_name_of(module: ModuleType) -> str:
    return module.__name__.partition(".")[2]


def _imported(path: str) -> ModuleType:
    return importlib.import_module(f"{PACKAGE}.{path}")
