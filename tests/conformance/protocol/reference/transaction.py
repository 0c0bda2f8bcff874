"""One keyed transaction of the reference library, with its attempts: open, run, close, commit."""
import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import psycopg
from decisions import MAX_ATTEMPTS, Exhausted, runs_again
from pool import Pool
from savepoints import SharedConnection, savepoint_name
from session import Hook, Session, run_hooks
from store import Connection, Members, Reply, Store

# Runs the handler, and returns the arguments response and body of close.
Work = Callable[[Session], tuple[Members, bytes | None]]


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
        run_hooks(outcome.hooks)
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
        shared = SharedConnection(connection, Pool(self._store), self._store.check_statement)
        with contextlib.closing(shared):
            session = Session(shared, opened.claim)
            with not_again_after_idling(connection):
                closed = self._run_and_close(connection, shared, session)
            if closed.next != "commit":
                return Outcome(closed)

            outcome = Outcome(closed, session.hooks)
            try:
                commit(connection)
            except psycopg.OperationalError:
                self._previous, self._in_doubt = session.claim, outcome
                raise
            return outcome

    def _run_and_close(
        self, connection: Connection, shared: SharedConnection, session: Session
    ) -> Reply:
        assert self._work is not None
        savepoint = savepoint_name()
        connection.execute(f"SAVEPOINT {savepoint}")
        try:
            response, body = self._work(session)
        finally:
            shared.finish()
        response["sqlstates"] = shared.sqlstates
        closed = self._store.close(connection, session.claim, response, body)
        if closed.next != "undo":
            return closed
        connection.execute(f"ROLLBACK TO {savepoint}")
        session.hooks.clear()
        return self._store.close(connection, session.claim, response | {"undone": True}, body)


@contextlib.contextmanager
def not_again_after_idling(connection: Connection) -> Iterator[None]:
    """psycopg can report 25P03 as a lost connection, so the time has to tell the two apart."""
    query = "SELECT current_setting('idle_in_transaction_session_timeout')::interval"
    began = time.monotonic()
    [(limit,)] = connection.execute(query).fetchall()
    try:
        yield
    except Exception:
        if connection.closed and 0 < limit.total_seconds() < time.monotonic() - began:
            raise Exhausted("see idempotency.idle_timeout, or use atomic: false") from None
        raise


def commit(connection: Connection) -> None:
    try:
        tag = connection.execute("COMMIT").statusmessage
    except psycopg.errors.ReadOnlySqlTransaction:
        raise RuntimeError("something wrote after idempotency_close") from None
    if tag != "COMMIT":
        raise RuntimeError("the server has rolled back the transaction")
