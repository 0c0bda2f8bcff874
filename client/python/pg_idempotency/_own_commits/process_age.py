"""The time since this process loaded the package, or since it was forked."""

import os
import time

_began = time.monotonic()


def seconds() -> float:
    return time.monotonic() - _began


def _begin_again() -> None:
    """With gunicorn's --preload, an old process forks the worker that replaces a killed one."""
    global _began
    _began = time.monotonic()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_begin_again)
