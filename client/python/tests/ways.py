"""The two ways in which a handler runs statements, in each framework. Both yield a function."""
import contextlib

import django.db
from services import Django


@contextlib.contextmanager
def transaction_of(service):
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


def _executor(connection):
    def execute(statement):
        result = connection.exec_driver_sql(statement)
        return result.scalar() if result.returns_rows else None

    return execute
