"""Tells whether the caller runs on an event loop. It needs no framework."""

import asyncio
import sys
from typing import Any


def running_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # this thread has no event loop
        return None


def is_on_event_loop() -> bool:
    """Whether the caller is a task of asyncio or of Trio, which can await and must not block."""
    if running_task() is not None:
        return True
    trio = sys.modules.get("trio")
    try:
        return trio is not None and trio.lowlevel.current_task() is not None
    except RuntimeError:  # this thread does not run Trio
        return False
