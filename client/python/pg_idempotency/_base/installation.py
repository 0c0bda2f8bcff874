"""Installs or updates the functions and the tables, in a migration of the application."""

import contextlib
import pkgutil
import warnings
from collections.abc import Iterator
from typing import Any

from pg_idempotency._base.quoting import literal

SCHEMA = "idempotency"
# We run only the part of schema.sql between these two comments. Outside of them are BEGIN, COMMIT
# and the settings for people who run the file with psql.
BEGIN, END = "-- +pg_idempotency Begin", "-- +pg_idempotency End"
# We turn each message of PostgreSQL into a warning, so the script switches notices off while it
# runs. We cannot filter them afterwards, because psycopg 2 reports only a translated severity.
HIDE_NOTICES = """DO $$ BEGIN
  PERFORM pg_catalog.set_config('idempotency_migrate.client_min_messages',
    pg_catalog.current_setting('client_min_messages'), true);
  SET LOCAL client_min_messages = warning;
END $$;
"""
RESTORE_NOTICES = """DO $$ BEGIN
  PERFORM pg_catalog.set_config('client_min_messages',
    pg_catalog.current_setting('idempotency_migrate.client_min_messages'), true);
END $$;
"""


def install(connection: Any, schema: str = SCHEMA) -> None:
    """Installs pg_idempotency through an SQLAlchemy Connection, such as op.get_bind().

    It installs the extension if PostgreSQL has it and the role may install it, and otherwise the
    same functions in PL/pgSQL. An existing installation is updated, and stays in its schema.

    install() runs in your transaction, or commits a transaction of its own. A warning from
    PostgreSQL becomes a RuntimeWarning. On another database it does nothing, so the same migration
    can run on SQLite. With alembic upgrade --sql, it adds one statement to the script.
    """
    if type(connection).__name__ == "MockConnection":
        # With alembic upgrade --sql, the connection prints statements and does not run them.
        if connection.dialect.name == "postgresql":
            connection.execute(_verbatim(_as_one_statement(script(schema))))
        return
    if not hasattr(connection, "exec_driver_sql") or hasattr(connection, "run_sync"):
        raise TypeError(
            "install() needs an SQLAlchemy Connection, such as op.get_bind(). "
            "For an AsyncConnection, await connection.run_sync(install)."
        )
    if connection.dialect.name != "postgresql":
        return
    transaction = contextlib.nullcontext() if connection.in_transaction() else connection.begin()
    with transaction, showing_warnings(connection.connection.driver_connection):
        if connection.dialect.driver == "asyncpg":
            _run_with_asyncpg(connection, script(schema))
        else:
            # We use the driver's cursor, because an SQLAlchemy error would quote the whole script.
            with contextlib.closing(connection.connection.cursor()) as cursor:
                cursor.execute(script(schema))


def script(schema: str) -> str:
    """Returns the SQL that installs or updates pg_idempotency.

    Send the SQL as one string without parameters. It is then atomic, even in autocommit mode.
    """
    text = (pkgutil.get_data("pg_idempotency", "schema.sql") or b"").decode()
    return (
        f"SET LOCAL idempotency_migrate.new_schema = {literal(schema)};\n"
        "SET LOCAL idempotency_migrate.wanted = 'any';\n"
        f"{HIDE_NOTICES}{text[text.index(BEGIN):text.index(END)]}{RESTORE_NOTICES}"
    )


@contextlib.contextmanager
def showing_warnings(native: Any) -> Iterator[None]:
    """Shows PostgreSQL's warnings on a connection of psycopg or asyncpg, which would drop them.

    They become Python warnings, which a migration shows however its logging is set up.
    """
    texts: list[str] = []

    def note(severity: str, message: str, detail: str | None, hint: str | None) -> None:
        lines = {severity: message, "DETAIL": detail, "HINT": hint}
        texts.append("\n".join(f"{name}:  {text}" for name, text in lines.items() if text))

    def from_psycopg(one: Any) -> None:
        note(one.severity_nonlocalized, one.message_primary, one.message_detail, one.message_hint)

    def from_asyncpg(_: object, one: Any) -> None:
        note(one.severity_en, one.message, one.detail, one.hint)

    with contextlib.ExitStack() as stack:
        if hasattr(native, "add_notice_handler"):
            native.add_notice_handler(from_psycopg)
            stack.callback(native.remove_notice_handler, from_psycopg)
        elif hasattr(native, "add_log_listener"):
            native.add_log_listener(from_asyncpg)
            stack.callback(native.remove_log_listener, from_asyncpg)
        elif hasattr(native, "get_dsn_parameters"):
            stack.callback(setattr, native, "notices", native.notices)
            native.notices = texts
        yield
    for text in texts:
        warnings.warn(f"pg_idempotency: {text.strip()}", RuntimeWarning)


def _as_one_statement(statements: str) -> str:
    """Wraps the statements in one DO block, so that they run atomically.

    psql sends each statement by itself, and the script that Alembic prints may have no transaction.
    """
    return f"DO $idempotency$ BEGIN EXECUTE $install$\n{statements}$install$; END $idempotency$"


def _verbatim(statement: str) -> object:
    """Returns an SQLAlchemy statement whose SQL is exactly the given string.

    text() is no use here, because it takes a colon for a parameter and doubles each percent sign.
    """
    from sqlalchemy.ext.compiler import compiles
    from sqlalchemy.schema import DDLElement

    class Verbatim(DDLElement):
        """A statement that compiles to its own text."""

    compiles(Verbatim)(lambda *arguments, **options: statement)
    return Verbatim()


def _run_with_asyncpg(connection: Any, statements: str) -> None:
    """Sends the statements directly through asyncpg.

    SQLAlchemy would prepare the string, and a prepared statement cannot hold several statements.
    """
    # The import is local, because a Django project may not have SQLAlchemy.
    from sqlalchemy.util import await_only

    connection.exec_driver_sql("SELECT 1")  # SQLAlchemy sends BEGIN with the first statement
    await_only(connection.connection.driver_connection.execute(statements))
