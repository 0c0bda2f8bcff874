"""The lines that tell the operator what to change. Most come once per route."""
import json
import logging
import re
import threading

from messages import Response, Route, cookies_of, name_of
from store import Members

WITHOUT_A_WRITE = "succeeded without a write. If it has another effect, call mark_effect() first."
STORED_AFTER_TEMPORARY_ERROR = (
    "stored an error after a temporary database error. Respond with a 5xx, "
    "and list a table that only keeps the books in bookkeeping_tables."
)
UNKNOWN_OUTCOME = (
    "sent outcome_unknown. Put this library behind the rate limiter, or list the table in "
    "bookkeeping_tables. Otherwise add 500 to temporary_statuses, or make the route atomic."
)
DROPPED_COOKIE = 'set a cookie, and a replay lacks the cookie "%s". See replay_cookies.'
LARGE_BODY = "refused a body with more than %s. See max_body_values."
TEMPORARY = re.compile(r"40001|40P01|55P03|25006|IK001|(08|53|57)...")

_said: set[tuple[str, str]] = set()
_lock = threading.Lock()


def advise(action: str, line: str, *values: str) -> None:
    with _lock:
        is_new = (action, line) not in _said
        _said.add((action, line))
    if is_new:
        logging.warning("%s %s", action, line % values)


def advise_on_cookies(route: Route, stored: Response) -> None:
    if route.has_secret:  # there is no replay
        return
    dropped = [
        name for name in map(name_of, cookies_of(stored)) if name not in route.replay_cookies
    ]
    if dropped:
        advise(route.action, DROPPED_COOKIE, dropped[0])


def log_case(request: Members, claim: Members, what: str) -> None:
    sender = "a guest" if request["guest"] else f"user {json.dumps(request['user'])}"
    if request["tenant"]:
        sender += f", tenant {json.dumps(request['tenant'])}"
    names = f"principal_id {claim['principal_id']}, key {claim['key']}, {sender}"
    logging.error("%s %s: %s", request["action"], what, names)
