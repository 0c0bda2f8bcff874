"""Installs or updates the functions and the tables, in a migration of the application."""

from __future__ import annotations

import contextlib
import pkgutil
from typing import Any

from pg_idempotency._old_paths import keep_old_names
from pg_idempotency._quoting import literal

SCHEMA = "idempotency"
# Around these annotations, schema.sql has its transaction and its values for psql.
BEGIN, END = "-- +pg_idempotency Begin", "-- +pg_idempotency End"


def install(connection: Any, schema: str = SCHEMA) -> None:
    """Installs pg_idempotency through a Connection of SQLAlchemy, such as op.get_bind().

    It uses the extension if the server has it and the role may install it, and else the same
    functions in PL/pgSQL. An existing installation is updated, and stays in its schema. It runs in
    your transaction, or commits one of its own. Raises RuntimeError unless this is PostgreSQL.
    """
    if not hasattr(connection, "exec_driver_sql") or hasattr(connection, "run_sync"):
        raise TypeError(
            "install() needs a Connection of SQLAlchemy, such as op.get_bind(). Alembic has none "
            "with --sql. For an AsyncConnection, await connection.run_sync(install)."
        )
    vendor = connection.dialect.name
    if vendor != "postgresql":
        raise RuntimeError(f"pg_idempotency needs PostgreSQL, and this database is {vendor}.")
    with contextlib.nullcontext() if connection.in_transaction() else connection.begin():
        if connection.dialect.driver == "asyncpg":
            _run_with_asyncpg(connection, script(schema))
        else:
            # An error of SQLAlchemy would have all of the script in its message.
            with contextlib.closing(connection.connection.cursor()) as cursor:
                cursor.execute(script(schema))


def script(schema: str) -> str:
    """Send it as one text without parameters. It is then atomic, even in autocommit mode."""
    text = (pkgutil.get_data("pg_idempotency", "schema.sql") or b"").decode()
    return (
        f"SET LOCAL idempotency_migrate.new_schema = {literal(schema)};\n"
        "SET LOCAL idempotency_migrate.wanted = 'any';\n"
        f"{text[text.index(BEGIN):text.index(END)]}"
    )


def _run_with_asyncpg(connection: Any, statements: str) -> None:
    """SQLAlchemy prepares each text for asyncpg, so only the driver can send several statements."""
    from sqlalchemy.util import await_only  # a project of Django does not have it

    connection.exec_driver_sql("SELECT 1")  # SQLAlchemy sends BEGIN with the first statement
    await_only(connection.connection.driver_connection.execute(statements))


keep_old_names(__name__)
