"""Decides whether we may close Django's connection while a request waits.

We must not close it if earlier code may have set something on it, such as a tenant's search_path.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from django.db import connections

from pg_idempotency._django import private
from pg_idempotency._sql.sql_text import Writes, text_of


def begin_request(using: str) -> None:
    """A connection that CONN_MAX_AGE has kept counts as prepared only once this request uses it."""
    connection = connections[using]
    if private.django_native(connection) is not None:
        private.django_note_unused(connection)


class Lease:
    """A request that waits closes its connection, unless earlier code may have prepared it.

    A new session would lack the search_path or the role of a tenant, and the view would not notice.
    """

    def __init__(self, using: str) -> None:
        self.using = using
        self.is_lost = False  # the prepared session has ended
        self.has_waited = False
        connection = self.connection = connections[using]  # of the request's thread
        is_unused = private.django_is_unused(connection)
        self._prepared = None if is_unused else private.django_native(connection)

    def watching_authentication(self) -> AbstractContextManager[None]:
        """Reading a user leaves a new connection to us, but any other statement may prepare it."""
        return private.django_wrapping(self.connection, self._execute)

    def release(self) -> None:
        self.has_waited = True
        connection = connections[self.using]
        if connection.in_atomic_block or private.django_is_lent(connection):
            return
        if not self.is_prepared() or getattr(self._prepared, "closed", False):
            self.discard()

    def discard(self) -> None:
        """Closes the connection in any case."""
        self.is_lost |= self.is_prepared()
        connections[self.using].close()

    def is_prepared(self) -> bool:
        native = private.django_native(connections[self.using])
        return native is not None and native is self._prepared

    def _execute(self, execute: Callable[..., Any], sql: object, *arguments: Any) -> Any:
        if not isinstance(sql, str) or text_of(sql).writes is not Writes.NO:
            self._prepared = private.django_native(connections[self.using])
        return execute(sql, *arguments)
