"""What an application does to survive a failover. Only the rules about failovers switch it on."""

import os
from importlib.metadata import version
from typing import Any

SECONDS = int(os.environ.get("APPLICATION_TIMEOUT", 0))
LIBRARY_TIMEOUT = int(os.environ.get("LIBRARY_TIMEOUT", 0)) or None
LIBPQ: dict[str, int] = {}
ASYNCPG: dict[str, int] = {}
if SECONDS:
    LIBPQ = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 1000 * SECONDS}
    ASYNCPG = {"command_timeout": SECONDS}

credentials: dict[str, str] = {}  # of the next connection of an engine


def is_read_only(error: BaseException | None) -> bool:
    return "25006" in (getattr(error, "pgcode", None), getattr(error, "sqlstate", None))


def hangs_in_close(engine: Any) -> bool:
    """SQLAlchemy 2 closes gracefully, and old versions of asyncpg then wait for a dead server."""
    if engine.driver != "asyncpg" or version("sqlalchemy").startswith("1."):
        return False
    return [int(number) for number in version("asyncpg").split(".")[:2]] < [0, 32]


def prepare_engine(engine: Any) -> None:
    from sqlalchemy import event  # the service of Django does without SQLAlchemy

    @event.listens_for(engine, "do_connect")
    def add_credentials(dialect: Any, record: Any, arguments: Any, parameters: Any) -> None:
        parameters.update(credentials)

    @event.listens_for(engine, "handle_error")
    def leave_old_primary(context: Any) -> None:
        error = context.original_exception
        # Many applications recover in their error handler, which the package's errors never reach.
        is_of_handler = "idempotency_" not in (context.statement or "")
        if is_of_handler and (is_read_only(error) or isinstance(error, TimeoutError)):
            context.is_disconnect = context.invalidate_pool_on_disconnect = True

    if hangs_in_close(engine):

        @event.listens_for(engine, "invalidate")
        def terminate(connection: Any, record: Any, error: Any) -> None:
            connection.driver_connection.terminate()
