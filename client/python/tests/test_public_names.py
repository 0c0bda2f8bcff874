"""Only the modules and names that the manual shows are public."""

from __future__ import annotations

import importlib
import pkgutil

import pytest

import pg_idempotency

NAMES = {
    "pg_idempotency": "Event Handler Idempotency current in_steps install observers",
    "pg_idempotency.django": "IdempotencyMiddleware PrimaryRouter idempotent user_of",
    "pg_idempotency.fastapi": "idempotency protect",
    "pg_idempotency.fingerprint": "Body Request fingerprint",
    "pg_idempotency.flask": "idempotency idempotent",
    "pg_idempotency.forms": "idempotency_field pages",
}
LOADED_BY_DJANGO = {"pg_idempotency.apps", "pg_idempotency.models", "pg_idempotency.templatetags"}


def test_every_other_module_is_private() -> None:
    names = (module.name for module in pkgutil.iter_modules(pg_idempotency.__path__))
    public = {f"pg_idempotency.{name}" for name in names if not name.startswith("_")}
    assert {"pg_idempotency", *public} == {*NAMES, *LOADED_BY_DJANGO}


@pytest.mark.parametrize("path", NAMES)
def test_module_exports_its_documented_names(path: str) -> None:
    module = importlib.import_module(path)
    assert module.__all__ == NAMES[path].split()
    assert all(hasattr(module, name) for name in module.__all__)
