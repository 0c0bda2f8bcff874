"""The ways in which a handler reaches the database."""

import contextlib

import django.db
from services import Django
from sqlalchemy.util import await_only


@contextlib.contextmanager
def transaction_of(service):
    """Yields a function that runs a statement, as autocommit_of() does."""
    if isinstance(service, Django):
        with django.db.transaction.atomic():
            yield service.execute
    else:
        with service.engine.begin() as connection:
            yield _executor(connection)


@contextlib.contextmanager
def autocommit_of(service):
    if isinstance(service, Django):
        yield service.execute
    else:
        with service.engine.connect() as connection:
            yield _executor(connection.execution_options(isolation_level="AUTOCOMMIT"))


def handle_coroutine(service):
    """Like service.handle. The coroutine runs outside of the greenlets of SQLAlchemy."""
    return lambda handler: service.handle(lambda _: await_only(handler()))


async def driver_of(connection):
    return (await connection.get_raw_connection()).driver_connection


def _executor(connection):
    def execute(statement):
        result = connection.exec_driver_sql(statement)
        return result.scalar() if result.returns_rows else None

    return execute
