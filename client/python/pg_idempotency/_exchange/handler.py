"""The objects that earlier code has put on a request, such as the user.

A rollback does not undo their changes, so a second run would add to a balance twice.
"""

from __future__ import annotations

import collections
import types
from typing import Any, Callable, Iterable

OBJECTS_MAX = 200
# Other private attributes are caches or services. These lead to the models of Django.
WATCHED_PRIVATE = ("_wrapped", "_state", "_prefetched_objects_cache")
NOT_DATA = (type, types.ModuleType, types.FunctionType, types.MethodType)

Roots = Callable[[], Iterable[object]]


def watch(roots: Iterable[object]) -> Callable[[], bool]:
    """Returns a function that says whether the objects are still as they are now."""
    before: dict[int, tuple[object, dict[object, object]]] = {}
    waiting = collections.deque(roots)
    while waiting and len(before) < OBJECTS_MAX:
        one = waiting.popleft()
        contents = None if id(one) in before else _contents_of(one)
        if contents is not None:
            before[id(one)] = one, contents
            waiting.extend(contents.values())
    return lambda: all(_is_unchanged(one, contents) for one, contents in before.values())


def _is_unchanged(one: object, old: dict[object, object]) -> bool:
    now = _contents_of(one) or {}
    # SQLAlchemy removes attributes when they expire, and then reads them from the database.
    is_complete = len(now) == len(old) or hasattr(type(one), "_sa_class_manager")
    return is_complete and all(name in old and old[name] is now[name] for name in now)


def _contents_of(one: Any) -> dict[object, object] | None:
    """Runs no code of the object: isinstance() would make a lazy one load itself."""
    kind = type(one)
    if issubclass(kind, (dict, list, tuple, set)):
        if len(one) > OBJECTS_MAX:  # such as a cache that all requests share
            return None
        return dict.copy(one) if issubclass(kind, dict) else dict(enumerate(tuple(one)))
    if issubclass(kind, NOT_DATA):
        return None
    try:
        attributes = dict(object.__getattribute__(one, "__dict__"))
    except AttributeError:
        return None
    return {name: value for name, value in attributes.items() if _is_watched(name)}


def _is_watched(name: str) -> bool:
    return not name.startswith("_") or name in WATCHED_PRIVATE
