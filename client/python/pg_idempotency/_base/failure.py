"""Errors of the database, and Doomed, the error for a request that cannot commit."""

from collections.abc import Callable, Iterator

_MISSED_DEADLINE = "pg_idempotency_missed_deadline"  # an attribute of an error


class Doomed(RuntimeError):
    """The request cannot commit exactly what its handler did.

    It commits nothing, even if the handler catches this exception.
    """


class MissingGrant(Doomed):
    """PostgreSQL has refused one of our statements to the role of the service."""

    def __init__(self, role: str, schema: str, message: str) -> None:
        super().__init__(role, schema, message)
        self.role, self.schema, self.message = role, schema, message

    def __str__(self) -> str:
        argument = self.role.replace("'", "''")
        return (
            f"The role {self.role} may not use pg_idempotency ({self.message}). Run as an "
            f"administrator: SELECT {self.schema}.idempotency_grant('{argument}');"
        )


class DatabaseFailure(Exception):
    """An error of a driver or an ORM, with the facts that decide whether it is temporary."""

    def __init__(self, error: BaseException, is_lost: bool = False) -> None:
        self.error = self.__cause__ = error
        self.sqlstate = sqlstate_of(error)
        self.is_lost = is_lost  # the connection is gone
        self.has_stale_plan = any(_is_stale_plan(cause) for cause in _causes_of(error))
        self.has_missed_deadline = any(_MISSED_DEADLINE in vars(one) for one in _causes_of(error))
        self.during_commit = False
        self.is_discarded = False  # we close the connection, because it is read-only

    def __str__(self) -> str:
        first_line = str(self.error).partition("\n")[0]
        return f"{self.sqlstate or 'connection lost'}: {first_line}"

    def caused(self, error: BaseException | None) -> bool:
        """Whether an exception of the handler comes from this error."""
        while error is not None and error is not self.error:
            error = error.__cause__ or error.__context__
        return error is not None


class OnError:
    """Shows a function the exception of a block. That is much cheaper than a generator for it."""

    def __init__(self, function: Callable[[Exception], None]) -> None:
        self._function = function

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception):
            self._function(error)


def note_missed_deadline(error: BaseException) -> BaseException:
    """The error keeps its class, because that tells an ORM to discard the connection."""
    setattr(error, _MISSED_DEADLINE, True)
    return error


def sqlstate_of(error: BaseException) -> str | None:
    for cause in _causes_of(error):
        sqlstate = getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
        if sqlstate:
            return str(sqlstate)
    return None


def message_of(error: BaseException) -> str:
    """The first line of the driver's error. An ORM adds the statement and its parameters."""
    *_, original = _causes_of(error)
    return str(original).partition("\n")[0]


def reason_of(error: BaseException) -> str:
    """The detail of an event, which must have neither a key nor a body."""
    if isinstance(error, Doomed):
        return str(error).partition("\n")[0]
    sqlstate = sqlstate_of(error)
    return f"{sqlstate}: {message_of(error)}" if sqlstate else type(error).__name__


def looks_lost(error: BaseException) -> bool:
    """Whether an error means a lost connection, for callers who have no connection to ask."""
    sqlstate = sqlstate_of(error)
    if sqlstate:
        return sqlstate.startswith(("08", "57P", "25P03"))
    kinds = {kind.__name__ for kind in type(error).__mro__}  # each driver has its own classes
    is_closed = "InterfaceError" in kinds and any(map(_is_closed, _causes_of(error)))
    return is_closed or "OSError" in kinds or "OperationalError" in kinds


def _causes_of(error: BaseException | None) -> Iterator[BaseException]:
    """ORMs hide the error of the driver, and some drivers hide that of another one."""
    while error is not None:
        yield error
        error = error.__cause__


def _is_closed(error: BaseException) -> bool:
    """psycopg 2 has its InterfaceError for what is closed. SQLAlchemy knows of other drivers."""
    if getattr(error, "connection_invalidated", False):
        return True
    return (type(error).__module__, type(error).__name__) == ("psycopg2", "InterfaceError")


def _is_stale_plan(error: BaseException) -> bool:
    """Whether a table has changed since the driver prepared the statement.

    The message can be translated, and the SQLSTATE has other uses.
    """
    in_asyncpg = getattr(error, "server_source_function", None)
    in_psycopg = getattr(getattr(error, "diag", None), "source_function", None)
    return "RevalidateCachedQuery" in (in_asyncpg, in_psycopg)
