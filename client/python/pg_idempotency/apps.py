"""The Django app, with which manage.py migrate installs or updates pg_idempotency.

The app listens to the signal pre_migrate and has no migration, because a migration runs only once
and would have to change with each release. The signal comes before the migrations of other apps, so
those migrations can use our SQL functions.
"""

from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.db import connections, router
from django.db.models.signals import pre_migrate

from pg_idempotency._base.installation import SCHEMA, script, showing_warnings


class IdempotencyConfig(AppConfig):  # type: ignore[misc]
    """Django loads this class when INSTALLED_APPS has "pg_idempotency"."""

    name = "pg_idempotency"

    def ready(self) -> None:
        """Arranges the installation for the next migrate, and does not touch the database."""
        pre_migrate.connect(_install, sender=self)


def _install(app_config: Any, using: str, **_: object) -> None:
    connection = connections[using]
    if connection.vendor == "postgresql" and router.allow_migrate(using, app_config.label):
        with connection.cursor() as cursor, showing_warnings(connection.connection):
            cursor.execute(script(getattr(settings, "IDEMPOTENCY_SCHEMA", SCHEMA)))
