"""The transaction of a request on an engine of SQLAlchemy 1.4 or 2. Called by fastapi.py and flask.py.

While a handler runs, the engine lends it the connection of its request. So this works for each session and each engine.begin().
"""
import asyncio
import contextlib
import contextvars
import functools
import math
import threading
import time
import weakref

from sqlalchemy import event, text
from sqlalchemy.engine import Engine
from sqlalchemy.exc import InvalidRequestError, PendingRollbackError
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only

from pg_idempotency.failure import DatabaseFailure, Doomed
from pg_idempotency.locks import AdvisoryLocks, has_written
from pg_idempotency.savepoints import PREFIX, Savepoints, Work
from pg_idempotency.statements import ENDS_TRANSACTION, Text

current = contextvars.ContextVar('transaction', default=None)
opened = contextvars.ContextVar('sessions', default=None)  # before the handler, the latest one last
around = contextvars.ContextVar('connections', default=())  # lent to this task, or to the one that started it
executing = contextvars.ContextVar('executing', default=None)  # the transaction, while it runs a statement of the handler
OPERATION = f'SAVEPOINT {PREFIX}'  # after the claim of the key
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
        transaction.warn(f'began a transaction on another connection. It is outside the transaction of the request: {connection.engine}')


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
    if not isinstance(engine, Engine):
        kind = type(engine)
        raise TypeError(f'idempotency() cannot use a {kind.__module__}.{kind.__name__}. Pass an Engine of SQLAlchemy. FastAPI also takes an AsyncEngine.')
    connect = engine.connect

    def lend_or_connect(**options):
        transaction = lender()
        return Lent(transaction) if transaction and transaction.connect is connect else connect(**options)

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

    if not event.contains(engine, 'before_cursor_execute', before_statement):  # two applications can share an engine
        event.listen(engine, 'before_cursor_execute', before_statement)
        event.listen(engine, 'after_cursor_execute', after_statement)
    engine.connect = lend_or_connect
    return lambda: Transaction(connect, is_async, engine.dialect.name)


def before_statement(connection, cursor, sql, *_):
    if transaction := executing.get():
        transaction.before(sql)


def after_statement(*_):
    if transaction := executing.get():
        transaction.after()


@contextlib.contextmanager
def executing_for(transaction):
    token = executing.set(transaction)
    try:
        yield
    finally:
        executing.reset(token)


class Transaction:
    """The transaction of one attempt."""

    def __init__(self, connect, is_async, vendor):
        self.connect = connect
        self.is_async = is_async
        self.vendor = vendor
        self.connection = self.failure = self.overload = self.warn = None
        self.savepoints = Savepoints(self.control, self.has_written)
        self.locks = AdvisoryLocks(self.control)
        self.mutex = TaskLock() if is_async else threading.RLock()  # a statement and its savepoint belong together
        self.text = None  # of the handler's latest statement
        self.handles = []  # the transactions that the handler has not ended, the latest one last
        self.sessions = weakref.WeakKeyDictionary()  # of the handler, the latest one last
        self.lent = []  # the connections that the handler has not closed
        self.task = None  # of the handler
        self.tasks = {}  # that have one of those connections or wait for it, by connection
        self.quiet_since = 0
        self.is_lent = self.is_used = self.is_step = self.has_operation = False

    @property
    def doom(self):
        return self.savepoints.doom

    @property
    def is_lost(self):
        return self.connection is not None and self.connection.invalidated

    def begin(self, statement=None, values=None):
        """Without a statement, the transaction begins when the handler needs it."""
        end_sessions(undo='last_step' in (values or ()))
        if statement is None:
            return None
        self.is_step = 'step' in values
        if self.connection is None:
            self.open()
        row = self.row(statement, values)
        if row[0] is None:
            self.control(OPERATION)
            self.has_operation = True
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
        if failure.is_overload:
            self.overload = failure

    @contextlib.contextmanager
    def lend(self, warn):
        outer = lender()  # that of a step around this one
        current.set(self)
        self.warn = warn
        self.task = asyncio._get_running_loop() and asyncio.current_task()
        self.is_lent = True
        try:
            yield
        finally:
            self.is_lent = False
            if outer:
                current.set(outer)

    def before(self, sql):
        """The handler is about to run a statement."""
        self.text = Text(sql)
        if self.text.ends_transaction:
            self.savepoints.doom = Doomed(ENDS_TRANSACTION)
            raise self.doom
        self.savepoints.note_before(self.text)
        self.locks.before(sql)

    def after(self):
        self.savepoints.note(self.text.writes)
        self.locks.after()

    def control(self, sql):
        """Runs a statement of our own, and returns its rows."""
        with executing_for(None):
            result = self.connection.exec_driver_sql(sql, execution_options={'stream_results': False, 'yield_per': None})
        return result.fetchall() if result.returns_rows else []

    def has_written(self, depth=0):
        """Whether the handler has written, or only one of its savepoints."""
        if depth == 0:
            self.end_sessions(True)
        return self.vendor == 'postgresql' and has_written(self.control, self.has_operation + depth)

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
            has_work = not is_error and any(self.has_open_writes(lent) for lent in busy)
            if time.monotonic() >= self.quiet_since + (PATIENCE_WITH_WORK if has_work else PATIENCE):
                self.tasks.clear()
                if has_work:
                    raise Doomed('The handler has responded, but a task that it started did not end its transaction. '
                                 'Start the task with request.idempotency.on_commit().')
            await_only(asyncio.sleep(0.005))

    def has_open_writes(self, lent=None):
        """Whether the handler has written without a commit, on one connection or on any."""
        return any(self.savepoints.has_writes_of(handle.work) for handle in self.handles if lent in (None, handle.connection))

    def row(self, statement, values):
        return self.connection.execute(text(statement), values).one()

    def end(self, is_error, statement, values):
        self.end_sessions(is_error)
        if is_error:
            self.control(f'ROLLBACK TO {OPERATION}')
        return self.row(statement, values)

    def end_sessions(self, is_error=False):
        self.wait_for_tasks(is_error)
        sessions = [session for session in self.sessions if session.in_transaction()]  # those that stay open, such as a scoped one
        is_unfinished = self.has_open_writes() or any(session.new or session.deleted for session in sessions)
        for session in reversed(sessions):
            session.rollback()
        while self.handles:
            self.handles[-1].rollback()
        if is_error:
            return
        if self.doom:
            raise self.doom
        if self.savepoints.has_lost_writes:
            raise Doomed('A session that had written was rolled back or closed, and another one had written in the meantime. That work is lost, '
                         'because all sessions of a request share a transaction. Close the first session before you open the second one.')
        if is_unfinished and self.is_step:
            raise Doomed('A step wrote to the database and did not commit. Commit its session inside of the step.')
        if is_unfinished:
            self.warn('left writes without a commit, so they were rolled back. Commit in the handler, not after it.')

    def commit(self):
        self.end_sessions()
        if self.connection is not None:
            self.locks.hand_over()
            self.outer.commit()

    def close(self):
        self.wait_for_tasks(True)
        if self.connection is None or self.connection.closed:
            return
        try:
            self.end_sessions(True)
            self.locks.hand_over()
        except Exception:  # the end of the connection rolls back and releases the locks
            self.connection.invalidate()
            self.end_sessions(True)
        finally:
            self.connection.close()


class TaskLock:
    """A reentrant lock for the tasks of an asynchronous engine."""

    def __init__(self):
        self.lock = asyncio.Lock()
        self.task = None
        self.depth = 0

    def __enter__(self):
        if self.task is not asyncio.current_task():
            await_only(self.lock.acquire())
            self.task = asyncio.current_task()
        self.depth += 1

    def __exit__(self, *_):
        self.depth -= 1
        if self.depth == 0:
            self.task = None
            self.lock.release()


class Handle:
    """A transaction of the handler, with the methods of one of SQLAlchemy."""

    def __init__(self, lent, parent=None):
        self.connection = lent
        self.transaction = lent._transaction
        self.work = Work(parent and parent.work)
        self.enter()
        self.is_active = True
        self.transaction.handles.append(self)

    @property
    def is_valid(self):
        return self.is_active and not self.connection.invalidated

    def enter(self):
        if self.work.has_failed:
            raise PendingRollbackError('A statement of this transaction has failed. Roll it back.')
        with self.transaction.mutex:
            self.transaction.savepoints.enter(self.work)

    def commit(self):
        if not self.is_active:
            raise InvalidRequestError('This transaction is inactive')
        with self.transaction.mutex:
            self.end(self.keep)

    def keep(self, work):
        if work.has_failed:
            raise PendingRollbackError('A statement of this transaction has failed, so it was rolled back.')
        self.transaction.savepoints.commit(work)

    def rollback(self):
        if self.is_active:
            with self.transaction.mutex:
                self.end(self.undo)

    close = rollback

    def undo(self, work):
        if not self.connection.invalidated:
            self.transaction.savepoints.roll_back(work)

    def end(self, function):
        """Ends the transactions inside of this one first. If one cannot commit, the others roll back."""
        ending = [handle for handle in self.transaction.handles if handle.work.is_part_of(self.work)]
        for handle in ending:
            handle.is_active = False
            self.transaction.handles.remove(handle)
        try:
            while ending:
                function(ending.pop().work)
        finally:
            while ending:
                self.undo(ending.pop().work)

    def __enter__(self):
        self.connection._blocks.append(self)
        return self

    def __exit__(self, kind, *_):
        self.connection._blocks.remove(self)
        if kind is None and self.is_active:
            self.commit()
        else:
            self.rollback()


class Lent:
    """The connection of a request, as the handler sees it. Its transactions are savepoints, and closing it only ends them."""

    def __init__(self, transaction):
        transaction.is_used = True
        if transaction.is_async:
            transaction.take_turn(self)
        if transaction.connection is None:
            transaction.open()
        self._transaction = transaction
        self._connection = transaction.connection
        self._blocks = []  # the transactions whose with statement has not ended
        self._begun = None  # the transaction that begin() returned
        self._is_legacy = not getattr(self._connection, '_is_future', True)  # the default of SQLAlchemy 1.4 commits outside of begin()
        self._is_autocommit = self._is_raw = False
        self._innermost()

    def __getattr__(self, name):
        value = getattr(self._connection, name)
        return functools.partial(self._run, value) if name in RUN else value

    @property
    def connection(self):
        """That of the driver, for example for COPY."""
        self._is_raw = True
        self._expect_unseen_statements()
        return self._connection.connection

    def _expect_unseen_statements(self):
        with self._transaction.mutex:
            self._innermost().enter()
            self._transaction.savepoints.note(None)

    def _handles(self):
        return [handle for handle in self._transaction.handles if handle.connection is self]

    def _innermost(self):
        """Begins a transaction if there is none."""
        if self._blocks and not self._blocks[-1].is_active:
            raise InvalidRequestError("Can't operate on closed transaction inside context manager.")
        handles = self._handles()
        return handles[-1] if handles else Handle(self)

    def _commits_itself(self):
        return self._is_legacy and not (self._begun and self._begun.is_active)

    def _run(self, function, statement, *arguments, **options):
        with self._transaction.mutex:
            return self._run_alone(function, statement, *arguments, **options)

    def _run_alone(self, function, statement, *arguments, **options):
        handle = self._innermost()
        handle.enter()
        if self._is_autocommit:  # not even a rollback of the session undoes it
            handle = Handle(self)
        ends_now = self._is_autocommit or self._commits_itself()
        try:
            with executing_for(self._transaction):
                result = function(statement, *arguments, **options)
        except Exception:
            if ends_now:
                self._end(handle.rollback)
            raise
        if ends_now:
            self._end(handle.commit)
        return result

    def _end(self, function):
        function()
        if self._is_raw and not self._blocks:  # the next statement may come through the driver
            self._expect_unseen_statements()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def execution_options(self, **options):
        if options.get('isolation_level') == 'AUTOCOMMIT':
            del options['isolation_level']
            self._is_autocommit = True
        self._connection = self._connection.execution_options(**options)
        return self

    def in_transaction(self):
        return False  # so that a session begins one

    def begin(self):
        if self._is_legacy and not self._commits_itself():  # SQLAlchemy 1.4 leaves the commit to the outer one
            return Handle(self, self._innermost())
        self._innermost()
        self._begun = self._handles()[0]
        return self._begun

    def begin_nested(self):
        return self.begin() if self._commits_itself() else Handle(self, self._innermost())

    def commit(self):
        for handle in self._handles()[:1]:
            self._end(handle.commit)

    def rollback(self):
        for handle in self._handles()[:1]:
            self._end(handle.rollback)

    def close(self):
        try:
            for handle in self._handles()[:1]:
                handle.rollback()
        finally:
            self._transaction.tasks.pop(self, None)
            if self in self._transaction.lent:
                self._transaction.lent.remove(self)
