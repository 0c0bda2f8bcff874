"""The lines that tell the operator what to change. Each comes once per route."""
import logging
import re
import threading

WITHOUT_A_WRITE = "succeeded without a write. If it has another effect, call mark_effect() first."
STORED_AFTER_TEMPORARY_ERROR = (
    "stored an error after a temporary database error. Respond with a 5xx, "
    "and list a table that only keeps the books in bookkeeping_tables."
)
UNKNOWN_OUTCOME = (
    "sent outcome_unknown. Put this library behind the rate limiter, or list the table in "
    "bookkeeping_tables. Otherwise add 500 to temporary_statuses, or make the route atomic."
)
TEMPORARY = re.compile(r"40001|40P01|55P03|25006|IK001|(08|53|57)...")

_said: set[tuple[str, str]] = set()
_lock = threading.Lock()


def advise(action: str, line: str) -> None:
    with _lock:
        is_new = (action, line) not in _said
        _said.add((action, line))
    if is_new:
        logging.warning("%s %s", action, line)
