"""Keeps track of a Django transaction that outer code ends after the view has returned."""

import functools
from collections.abc import Awaitable, Callable
from typing import Any

from asgiref.sync import sync_to_async
from django.core.handlers.base import BaseHandler

from pg_idempotency._base import final_status
from pg_idempotency._django import private
from pg_idempotency._own_commits.outer_commit import Ending, OpenTransaction, OuterCommit
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import text_of

OPEN = "idempotency_open_transaction"  # an attribute of a connection


def follow(connection: Any, driver: Driver, outer: OuterCommit) -> None:
    vars(connection).setdefault(OPEN, OpenTransaction(driver)).add(outer)
    if _around_statement not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _around_statement)  # execute_wrapper() pops the last
    if connection.in_atomic_block:  # a hook can use the connection only when that block has ended
        _follow_block(connection, outer)


def _follow_block(connection: Any, outer: OuterCommit) -> None:
    """Our hook goes first, because Django skips the others after one that raises an exception."""
    has_committed = False

    def hook() -> None:
        nonlocal has_committed
        has_committed = True
        outer.end_part(Ending.COMMITTED)

    def end_if_rolled_back(_: int) -> None:
        """A rollback drops the hook. For a savepoint, that is our only sign."""
        if not (has_committed or private.django_has_hook(connection, hook)):
            outer.end_part(Ending.DISCARDED)

    outer.add_part()
    private.django_put_hook_first(connection, hook)
    outer.final_status.listen(end_if_rolled_back)


@functools.cache  # once
def watch_final_status() -> None:
    private.django_around_middleware(BaseHandler, _respond, _respond_async)


def _respond(get_response: Callable[[], Any]) -> Any:
    with final_status.watching() as final:
        response = get_response()
        final.announce(response.status_code)
        return response


async def _respond_async(get_response: Callable[[], Awaitable[Any]]) -> Any:
    with final_status.watching() as final:
        status = 500
        try:
            response = await get_response()
            status = response.status_code
            return response
        finally:
            if final.has_listeners:  # they need the thread of the request's connections
                await sync_to_async(final.announce)(status)


def take_transaction(connection: Any) -> OpenTransaction | None:
    """Call this when the transaction of a connection is about to end."""
    transaction: OpenTransaction | None = vars(connection).pop(OPEN, None)
    if transaction is not None and _around_statement in connection.execute_wrappers:
        connection.execute_wrappers.remove(_around_statement)
    return transaction


def _around_statement(
    execute: Callable[..., Any], sql: Any, parameters: Any, many: bool, context: Any
) -> Any:
    """The application can send its COMMIT or ROLLBACK as SQL."""
    text = text_of(str(sql))
    transaction = take_transaction(context["connection"]) if text.ends_transaction else None
    if transaction is None:
        return execute(sql, parameters, many, context)
    with transaction.ending_with(text):
        return execute(sql, parameters, many, context)
