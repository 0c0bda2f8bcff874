"""Decides by the SQLSTATE what the reference library does after an error."""
import psycopg

MAX_ATTEMPTS = 4
LOST = "08006"
CONNECTION_ERRORS = ("08", "57P01", "57P02", "57P03", "57P04", "57P05")
RUN_AGAIN = ("40001", "40P01", "55P03", *CONNECTION_ERRORS)
UNAVAILABLE = ("25P03", "25P04", "25006", "IK001", "53", "57")


class Exhausted(Exception):
    """No attempt is left."""


def sqlstate_of(error: BaseException | None) -> str:
    if error is None:
        return ""
    if isinstance(error, psycopg.Error) and error.sqlstate:
        return error.sqlstate
    if isinstance(error, psycopg.OperationalError):
        return LOST
    return sqlstate_of(error.__cause__)


def runs_again(error: Exception) -> bool:
    return sqlstate_of(error).startswith(RUN_AGAIN)


def is_lost_connection(error: Exception) -> bool:
    return sqlstate_of(error).startswith(CONNECTION_ERRORS)


def is_unavailable(error: Exception) -> bool:
    return isinstance(error, Exhausted) or sqlstate_of(error).startswith(UNAVAILABLE)
