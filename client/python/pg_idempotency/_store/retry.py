"""Decides what follows an error of the database: another attempt, a 503 or a 500."""

import enum
import random
import re

from pg_idempotency._base.failure import DatabaseFailure

ATTEMPTS = 4
TIME_LIMITS = ("25P03", "25P04")
CONFLICTS = ("40001", "40P01", "55P03")
LOST_CONNECTION = ("08006", "57P01", "57P02", "57P03", "57P04", "57P05")
# A later retry may succeed. One at once would wait too long again, or only add load.
UNAVAILABLE = (*TIME_LIMITS, "25006", "IK001", "08", "53", "57")
BUSY = ("55P03", "57014", "53300")
# Neither a login that libpq reports as refused nor SQLAlchemy's full pool has a SQLSTATE.
NO_FREE_CONNECTION = re.compile("too many (clients|connections)|connection slots|QueuePool limit")


class Decision(enum.Enum):
    RUN_AGAIN = enum.auto()  # our own statements. After those of a handler, it is a 503 too.
    UNAVAILABLE = enum.auto()
    ERROR = enum.auto()


def decide(failure: DatabaseFailure) -> Decision:
    sqlstate = failure.sqlstate or ""
    if sqlstate in CONFLICTS or sqlstate in LOST_CONNECTION or failure.has_stale_plan:
        return Decision.RUN_AGAIN
    if failure.is_lost and (not sqlstate or sqlstate.startswith("08")):
        return Decision.RUN_AGAIN
    if sqlstate == "25006" and failure.during_commit:
        return Decision.ERROR  # something wrote after the response was stored
    if failure.is_lost or sqlstate.startswith(UNAVAILABLE):
        return Decision.UNAVAILABLE
    return Decision.ERROR


def is_loss(failure: DatabaseFailure) -> bool:
    """Whether the connection is gone. A driver can learn that later than the SQLSTATE."""
    return failure.is_lost or failure.sqlstate in LOST_CONNECTION


def is_busy(failure: DatabaseFailure) -> bool:
    """Whether the cause is a lock, a time limit or a lack of connections, and so no outage."""
    if failure.sqlstate:
        return failure.sqlstate in BUSY
    return failure.has_missed_deadline or bool(NO_FREE_CONNECTION.search(str(failure)))


def pause_after(attempt: int) -> float:
    """Seconds. They are random, so that two requests do not collide again."""
    return random.uniform(0, 0.02) * attempt
