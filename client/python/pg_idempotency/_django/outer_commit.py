"""Keeps track of a Django transaction that outer code ends after the view has returned."""

from collections.abc import Callable
from typing import Any

from pg_idempotency._own_commits.outer_commit import OpenTransaction, OuterCommit
from pg_idempotency._sql.driver import Driver
from pg_idempotency._sql.sql_text import text_of

OPEN = "idempotency_open_transaction"  # an attribute of a connection


def follow(connection: Any, driver: Driver, outer: OuterCommit) -> None:
    vars(connection).setdefault(OPEN, OpenTransaction(driver)).add(outer)
    if _around_statement not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _around_statement)  # execute_wrapper() pops the last
    if connection.in_atomic_block:  # a hook can use the connection only when that block has ended
        outer.add_part()
        connection.on_commit(lambda: outer.end_part(is_committed=True))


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
