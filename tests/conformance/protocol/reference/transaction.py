"""One keyed transaction of the reference library, with its attempts: open, run, close, commit."""
import contextlib
import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import psycopg
from decisions import MAX_ATTEMPTS, Exhausted, is_lost_connection, runs_again
from pool import Pool
from savepoints import SharedConnection, savepoint_name
from session import Hook, Session, run_hooks
from store import Connection, Members, Reply, Store

# Runs the handler, and returns the arguments response and body of close.
Work = Callable[[Session], tuple[Members, bytes | None]]

LONG_ATTEMPT_SECONDS = 1
CUT_OFF = """a slow handler has lost its connection. See idempotency.idle_timeout, \
idle_in_transaction_session_timeout, transaction_timeout and the limits of your pooler, \
or use atomic: false"""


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
        self._was_cut_off = False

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
                if self._was_cut_off and self._in_doubt is None:
                    raise Exhausted(CUT_OFF) from error
                continue
            if outcome.reply.next not in ("again", "commit_and_again"):
                return outcome
            if outcome.reply.next == "commit_and_again" and not has_added_principal:
                has_added_principal = True
                attempts -= 1
        raise Exhausted()

    def _attempt(self, connection: Connection) -> Outcome:
        began = time.monotonic()
        connection.execute("BEGIN")
        opened = self._store.open(connection, self._request, self._previous)
        if opened.next == "commit_and_again":
            commit(connection)
        if opened.next == "committed":
            assert self._in_doubt is not None
            return self._in_doubt
        if opened.next != "run" or self._work is None:
            return Outcome(opened)
        if self._was_cut_off:  # this attempt has only learned that the last COMMIT failed
            raise Exhausted(CUT_OFF)

        assert opened.claim is not None
        shared = SharedConnection(connection, Pool(self._store), self._store.check_statement)
        with contextlib.closing(shared), self._watching_the_time(connection, began):
            session = Session(shared, opened.claim)
            closed = self._run_and_close(connection, shared, session)
            if closed.next != "commit":
                return Outcome(closed)

            outcome = Outcome(closed, session.hooks)
            try:
                with self._store.guard.deadline(connection, commits=True):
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
    def _watching_the_time(self, connection: Connection, began: float) -> Iterator[None]:
        """A time limit often looks like any lost connection, so only the time tells them apart."""
        query = "SELECT current_setting('idle_in_transaction_session_timeout')::interval"
        [(idle_limit,)] = connection.execute(query).fetchall()
        limit = min(LONG_ATTEMPT_SECONDS, idle_limit.total_seconds() or math.inf)
        try:
            yield
        except Exception as error:
            self._was_cut_off = is_lost_connection(error) and time.monotonic() - began >= limit
            raise


def commit(connection: Connection) -> None:
    try:
        tag = connection.execute("COMMIT").statusmessage
    except psycopg.errors.ReadOnlySqlTransaction:
        raise RuntimeError("something wrote after idempotency_close") from None
    if tag != "COMMIT":
        raise RuntimeError("the server has rolled back the transaction")
