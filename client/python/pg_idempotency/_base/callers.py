"""Tells from the stack who has called us, which the frameworks do not say."""

import inspect
from collections.abc import Iterator
from types import FrameType


def calling_module(but: tuple[str, ...] = (), or_method_of: object = None) -> str | None:
    """The module of the nearest caller. Returns None if it belongs to one of those packages."""
    frame = next(_callers(), None)
    if frame is None:  # the framework has started a greenlet for us
        return None
    module = _module_of(frame)
    if module.partition(".")[0] in but:
        return None
    is_method = or_method_of is not None and frame.f_locals.get("self") is or_method_of
    return None if is_method else module


def is_inside_method_of(kind: type) -> bool:
    """Whether such a method is among the callers, or a function that has replaced one."""
    methods = (frame for frame in _callers() if "self" in frame.f_code.co_varnames[:1])
    return any(issubclass(type(frame.f_locals.get("self")), kind) for frame in methods)


def _callers() -> Iterator[FrameType]:
    """The stack frames outside of our package, except wrappers that only pass an attribute on."""
    frame = inspect.currentframe()
    while frame is not None:
        is_ours = _module_of(frame).partition(".")[0] == "pg_idempotency"
        if not is_ours and frame.f_code.co_name != "__getattr__":
            yield frame
        frame = frame.f_back


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))
