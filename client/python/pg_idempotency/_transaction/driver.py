"""The real connection of a request, through the DB-API and the public interface of its driver."""

from __future__ import annotations

from typing import Any, Sequence

from pg_idempotency.failure import sqlstate_of

# The values of libpq's PQtransactionStatus.
IDLE = 0
IN_ERROR = 3


class Driver:
    def __init__(self, dbapi: Any, native: Any, is_postgresql: bool) -> None:
        """The two connections differ if SQLAlchemy adapts an asynchronous driver."""
        self.dbapi = dbapi
        self.native = native
        self.is_postgresql = is_postgresql
        self._is_psycopg = hasattr(getattr(native, "info", None), "transaction_status")
        self.is_asyncpg = hasattr(native, "is_in_transaction")

    def rows(self, sql: str) -> Sequence[Sequence[Any]]:
        """Runs a statement without parameters."""
        cursor = self.dbapi.cursor()
        try:
            cursor.execute(sql)
            return list(cursor.fetchall()) if cursor.description else []
        finally:
            cursor.close()

    def run(self, statements: Sequence[str]) -> None:
        """Sends statements without results, in one round trip if the driver can."""
        # The server cannot prepare a text with several statements.
        prepares_everything = getattr(self.native, "prepare_threshold", None) == 0
        if statements and self._is_psycopg and not prepares_everything:
            statements = ["; ".join(statements)]
        for statement in statements:
            self.rows(statement)

    def raise_error(self, sqlstate: str, message: str) -> None:
        """Fails as the server does, with the driver's own exception."""
        self.rows(f"DO $$ BEGIN RAISE '{message}' USING ERRCODE = '{sqlstate}'; END $$")

    @property
    def is_closed(self) -> bool:
        if self.is_asyncpg:
            return bool(self.native.is_closed())
        return bool(getattr(self.native, "closed", False))

    @property
    def has_left_transaction(self) -> bool:
        if self.is_asyncpg:
            return not self.native.is_in_transaction()
        return self._is_psycopg and self.native.info.transaction_status == IDLE

    def has_failed(self) -> bool:
        """Whether the transaction can only roll back. An error in the driver leaves it intact."""
        if self.is_closed:
            return True
        if self._is_psycopg:
            return bool(self.native.info.transaction_status == IN_ERROR)
        try:
            self.rows("SELECT 1")
        except Exception as error:
            return sqlstate_of(error) is not None or self.is_closed
        return False


def literal(text: str | None) -> str:
    if text is None:
        return "NULL"
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
