"""The transaction of a request on an engine of SQLAlchemy 1.4 or 2. Called by fastapi.py and flask.py.

While a handler runs, the engine lends it the connection of its request. So this works for each session and each engine.begin().
"""
import asyncio
import contextlib
import contextvars
import functools
import math
import time
import weakref

from sqlalchemy import event, text
from sqlalchemy.engine import Engine, NestedTransaction
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only

from pg_idempotency.exchange import logger
from pg_idempotency.failure import DatabaseFailure

current = contextvars.ContextVar('transaction', default=None)
opened = contextvars.ContextVar('sessions', default=None)  # before the handler, the latest one last
around = contextvars.ContextVar('connections', default=())  # lent to this task, or to the one that started it
PATIENCE = 1
PATIENCE_WITH_WORK = 10
RUN = ('execute', '_execute_20', 'exec_driver_sql', 'scalar', 'scalars')  # the second one is the first in SQLAlchemy 1.4


def lender():
    """The transaction whose connection the handler uses, or None. A task that the handler started can outlive it."""
    transaction = current.get()
    return transaction if transaction and transaction.is_lent else None


def note_quiet(connection: object, since: float) -> None:
    """Notes since when no statement runs for a request. After the handler, its tasks can have other connections too."""
    transaction = current.get()
    if transaction and (transaction.is_lent or connection is transaction.connection):
        transaction.quiet_since = since


class SharedSessions(weakref.WeakKeyDictionary):
    """Those of one request. Its dependencies and its handler can run in different threads, and so in different contexts."""


def begun(session):
    """Notes that a session has begun a transaction. Contexts are copied, so each one gets a collection of its own."""
    transaction = lender()
    sessions = transaction.sessions if transaction else opened.get()
    if not transaction and not isinstance(sessions, SharedSessions):
        opened.set(sessions := weakref.WeakKeyDictionary(sessions or {}))
    sessions.pop(session, None)
    sessions[session] = True


@event.listens_for(Engine, 'begin')
def warn(connection):
    transaction = lender()
    if transaction and connection is not transaction.connection:
        logger.warning('The handler began a transaction on another connection. It is outside the transaction of the request: %s', connection.engine)


def only_reads(statement):
    text = getattr(statement, 'text', statement)
    return getattr(statement, 'is_select', False) or isinstance(text, str) and text.lstrip().upper().startswith('SELECT')


def end_sessions(undo):
    """The request does not include the work of the authentication. The handler can use the objects that it loaded.

    After a handler in steps, undo what it has not committed.
    """
    for session in reversed(list(opened.get() or ())):
        if session.in_transaction():
            expires, session.expire_on_commit = session.expire_on_commit, False
            (session.rollback if undo else session.commit)()
            session.expire_on_commit = expires


def share(engine, is_async=False):
    """Makes an engine lend the connection of a request to its handler. Returns a function that makes transactions of requests."""
    connect = engine.connect

    def lend_or_connect(**options):
        transaction = lender()
        return Lent(transaction) if transaction else connect(**options)

    @event.listens_for(engine, 'handle_error')
    def note(context):
        if lender():
            lender().note(context.original_exception, context.is_disconnect)
        note_quiet(context.connection, time.monotonic())

    @event.listens_for(engine, 'before_cursor_execute')
    def start(connection, *_):
        note_quiet(connection, math.inf)

    @event.listens_for(engine, 'after_cursor_execute')
    def finish(connection, *_):
        note_quiet(connection, time.monotonic())

    @event.listens_for(Session, 'after_begin')
    def remember(session, _, connection):
        if connection.engine is engine:
            begun(session)

    engine.connect = lend_or_connect
    return lambda: Transaction(connect, is_async)


class Transaction:
    """The transaction of one attempt."""

    def __init__(self, connect, is_async):
        self.connect = connect
        self.is_async = is_async
        self.connection = self.failure = None
        self.commits = 0  # of the handler's sessions
        self.sessions = weakref.WeakKeyDictionary()  # of the handler, the latest one last
        self.lent = []  # the connections that the handler has not closed
        self.task = None  # of the handler
        self.tasks = {}  # that have one of those connections or wait for it, by connection
        self.quiet_since = 0
        self.is_lent = self.is_used = self.is_undone = False

    def begin(self, statement=None, values=None):
        """Without a statement, the transaction begins when the handler needs it."""
        end_sessions(undo='last_step' in (values or ()))
        if statement is None:
            return None
        if self.connection is None:
            self.open()
        row = self.row(statement, values)
        if row[0] is None:
            self.operation = self.connection.begin_nested()
        return row

    def open(self):
        self.quiet_since = math.inf
        try:
            self.connection = self.connect()
            self.outer = self.connection.begin()
        except Exception as error:
            self.note(error)
            raise
        finally:
            self.quiet_since = time.monotonic()

    def note(self, error, lost=False):
        failure = DatabaseFailure(error, lost)
        if failure.is_temporary:
            self.failure = failure

    @contextlib.contextmanager
    def lend(self):
        current.set(self)
        self.task = asyncio._get_running_loop() and asyncio.current_task()
        self.is_lent = True
        try:
            yield
        finally:
            self.is_lent = False

    def take_turn(self, lent):
        """Transactions of parallel tasks run one after the other. One that begins inside of another one becomes a part of it."""
        self.tasks[lent] = asyncio.current_task()
        outer = [one for one in around.get() if one in self.lent]
        while any(one not in outer for one in self.lent) and time.monotonic() < self.quiet_since + PATIENCE:
            await_only(asyncio.sleep(0.005))
        self.lent.append(lent)
        around.set((*outer, lent))

    def wait_for_tasks(self, is_error: bool) -> None:
        """A task that the handler did not wait for can be in the middle of a transaction, which is a part of this one."""
        while busy := [lent for lent, task in self.tasks.items() if task is not self.task and not task.done()]:
            has_work = not is_error and any(lent._savepoint and lent._savepoint.is_active and lent._savepoint.has_work for lent in busy)
            if time.monotonic() >= self.quiet_since + (PATIENCE_WITH_WORK if has_work else PATIENCE):
                self.tasks.clear()
                if has_work:
                    raise RuntimeError('The handler has responded, but a task that it started did not end its transaction. '
                                       'Start the task with request.idempotency.on_commit().')
            await_only(asyncio.sleep(0.005))

    def row(self, statement, values):
        return self.connection.execute(text(statement), values).one()

    def end(self, is_error, statement, values):
        self.end_sessions(is_error)
        if is_error:
            self.operation.rollback()
        return self.row(statement, values)

    def end_sessions(self, is_error=False):
        self.wait_for_tasks(is_error)
        for session in reversed(list(self.sessions)):  # those that stay open, such as a scoped one
            if session.in_transaction():
                session.rollback()
        if self.is_undone and not is_error:
            raise RuntimeError('A session was rolled back or closed, and another one had committed in the meantime. That work is lost, because '
                               'all sessions of a request share a transaction. Close the first session before you open the second one.')

    def commit(self):
        self.end_sessions()
        if self.connection is not None:
            self.outer.commit()

    def close(self):
        self.wait_for_tasks(True)
        if self.connection is not None:
            self.end_sessions(True)
            self.connection.close()


class Savepoint(NestedTransaction):
    """A transaction of the handler."""

    def __init__(self, transaction):
        super().__init__(transaction.connection)
        self.transaction = transaction
        self.commits = transaction.commits
        self.has_work = False  # to undo

    def commit(self):
        super().commit()
        self.transaction.commits += 1

    def rollback(self):
        self.keep_commits()
        super().rollback()

    def close(self):
        self.keep_commits()
        super().close()

    def keep_commits(self):
        """Other sessions may have committed inside of this transaction. If it has only read, they stay."""
        if self.is_active and self.commits != self.transaction.commits:
            if self.has_work:
                self.transaction.is_undone = True
            else:
                super().commit()


class Lent:
    """The connection of a request, as the handler sees it. Its transactions are savepoints, and closing it only ends them."""

    def __init__(self, transaction):
        self._savepoint = None
        transaction.is_used = True
        if transaction.is_async:
            transaction.take_turn(self)
        if transaction.connection is None:
            transaction.open()
        self._transaction = transaction
        self._connection = transaction.connection
        self._savepoint = Savepoint(transaction)
        self._commits_itself = not getattr(self._connection, '_is_future', True)  # the default of SQLAlchemy 1.4

    def __getattr__(self, name):
        value = getattr(self._connection, name)
        return functools.partial(self._run, value) if name in RUN else value

    def _run(self, function, statement, *arguments, **options):
        self._begin()
        savepoint = self._savepoint
        savepoint.has_work = savepoint.has_work or not only_reads(statement)
        try:
            result = function(statement, *arguments, **options)
        except Exception:
            savepoint.has_work = True
            if self._commits_itself:
                self.rollback()
            raise
        if self._commits_itself:
            self.commit()
        return result

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def execution_options(self, **options):
        if options.get('isolation_level') == 'AUTOCOMMIT':
            del options['isolation_level']
            self._commits_itself = True
        self._connection = self._connection.execution_options(**options)
        return self

    def in_transaction(self):
        return False  # so that a session begins one

    def _begin(self):
        if not self._savepoint.is_active:
            self._savepoint = Savepoint(self._transaction)

    def begin(self):
        self._commits_itself = False
        self._begin()
        return self._savepoint

    def commit(self):
        self._savepoint.commit()
        self._savepoint = Savepoint(self._transaction)

    def rollback(self):
        self._savepoint.rollback()
        self._savepoint = Savepoint(self._transaction)

    def close(self):
        self._savepoint.close()
        self._transaction.tasks.pop(self, None)
        if self in self._transaction.lent:
            self._transaction.lent.remove(self)
