"""One keyed transaction of the reference library, with its attempts: open, run, close, commit."""
import logging
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import psycopg
from decisions import MAX_ATTEMPTS, Exhausted, runs_again
from psycopg.pq import TransactionStatus
from store import Connection, Members, Reply, Store

Hook = Callable[[], None]


@dataclass
class Attempt:
    """The transaction as a handler sees it."""

    connection: Connection
    claim: Members
    sqlstates: list[str] = field(default_factory=list)
    hooks: list[Hook] = field(default_factory=list)

    def execute(self, statement: str) -> psycopg.Cursor[tuple[object, ...]]:
        try:
            return self.connection.execute(statement)
        except psycopg.Error as error:
            if error.sqlstate:
                self.sqlstates.append(error.sqlstate)
            raise


# Runs the handler, and returns the arguments response and body of close.
Work = Callable[[Attempt], tuple[Members, bytes | None]]


@dataclass(frozen=True)
class Outcome:
    reply: Reply  # the last one that counts
    hooks: list[Hook] = field(default_factory=list)


class KeyedTransaction:
    def __init__(self, store: Store, request: Members, work: Work | None) -> None:
        """Without work, it only asks the server, and rolls back."""
        self._store = store
        self._request = request
        self._work = work
        self._previous: Members | None = None
        self._in_doubt: Outcome | None = None

    def run(self) -> Reply:
        """Returns the last reply, after the hooks have run. Raises the error that ends it."""
        outcome = self._attempts()
        for hook in outcome.hooks:
            try:
                hook()
            except Exception:
                logging.exception("a hook has failed")
        return outcome.reply

    def _attempts(self) -> Outcome:
        attempts = 0
        has_added_principal = False
        while attempts < MAX_ATTEMPTS:
            time.sleep(0.002 * attempts)
            attempts += 1
            try:
                with self._store.connection() as connection:
                    outcome = self._attempt(connection)
            except Exception as error:
                if not runs_again(error):
                    raise
                continue
            if outcome.reply.next not in ("again", "commit_and_again"):
                return outcome
            if outcome.reply.next == "commit_and_again" and not has_added_principal:
                has_added_principal = True
                attempts -= 1
        raise Exhausted()

    def _attempt(self, connection: Connection) -> Outcome:
        connection.execute("BEGIN")
        opened = self._store.open(connection, self._request, self._previous)
        if opened.next == "commit_and_again":
            commit(connection)
        if opened.next == "committed":
            assert self._in_doubt is not None
            return self._in_doubt
        if opened.next != "run" or self._work is None:
            return Outcome(opened)

        assert opened.claim is not None
        attempt = Attempt(connection, opened.claim)
        closed = self._run_and_close(attempt, self._work)
        if closed.next != "commit":
            return Outcome(closed)

        outcome = Outcome(closed, attempt.hooks)
        try:
            commit(connection)
        except psycopg.OperationalError:
            self._previous, self._in_doubt = attempt.claim, outcome
            raise
        return outcome

    def _run_and_close(self, attempt: Attempt, work: Work) -> Reply:
        connection = attempt.connection
        savepoint = f"idempotency_{secrets.token_hex(8)}"
        connection.execute(f"SAVEPOINT {savepoint}")
        response, body = work(attempt)
        response["sqlstates"] = attempt.sqlstates
        if connection.info.transaction_status != TransactionStatus.INERROR:
            closed = self._store.close(connection, attempt.claim, response, body)
            if closed.next != "undo":
                return closed
        connection.execute(f"ROLLBACK TO {savepoint}")
        attempt.hooks.clear()
        return self._store.close(connection, attempt.claim, response | {"undone": True}, body)


def commit(connection: Connection) -> None:
    try:
        tag = connection.execute("COMMIT").statusmessage
    except psycopg.errors.ReadOnlySqlTransaction:
        raise RuntimeError("something wrote after idempotency_close") from None
    if tag != "COMMIT":
        raise RuntimeError("the server has rolled back the transaction")
