"""Runs programs on Django and on SQLAlchemy. It catches every error, and notes it."""

import asyncio
import contextlib
import io
import itertools

import django.db
from sqlalchemy import orm, text
from sqlalchemy.util import await_only, greenlet_spawn

from .programs import INTERLEAVED, PARALLEL, SEQUENTIAL, SESSIONS, STEPS, UNAWAITED

# Each row has the settings under which it was written. Sessions never wait for each other.
SCHEMA = """
DO $$ BEGIN CREATE ROLE random_writer; EXCEPTION WHEN duplicate_object THEN END $$;
CREATE UNLOGGED TABLE parents (id integer PRIMARY KEY);
CREATE UNLOGGED TABLE written (
  number integer NOT NULL,
  parent integer REFERENCES parents DEFERRABLE INITIALLY DEFERRED,
  settings text DEFAULT concat_ws(' ', current_user, current_setting('search_path'),
    nullif(current_setting('app.flag', true), '')));
CREATE FUNCTION write_row(integer) RETURNS void LANGUAGE sql
AS 'INSERT INTO public.written VALUES ($1)';
GRANT ALL ON parents, written TO random_writer"""
WRITE = "INSERT INTO public.written VALUES ({number})"
READ = "SELECT number FROM public.written"
STATEMENTS = {
    "write": WRITE,
    "read": READ,
    "call": "SELECT public.write_row({number})",
    "lock_rows": "SELECT id FROM public.parents WHERE id = {session} FOR UPDATE",
    "fail": "SELECT 1 / 0",
    "savepoint": "SAVEPOINT {name}",
    "rollback_to": "ROLLBACK TO {name}",
    "release": "RELEASE SAVEPOINT {name}",
    "several": f"{WRITE}; {WRITE}",
    "several_with_savepoint": f"{WRITE}; SAVEPOINT {{name}}; {WRITE}",
    "set_role": "SET LOCAL ROLE random_writer",
    "set_path": "SELECT set_config('search_path', 'pg_catalog', true)",
    "set_flag": "SET LOCAL app.flag = {number}",
    "child": "INSERT INTO public.written VALUES ({number}, {session})",
    "parent": "INSERT INTO public.parents VALUES ({session}) ON CONFLICT DO NOTHING",
    "commit_as_sql": "COMMIT",
}
# Outside of a transaction, a setting lasts for the request or the step. Without the package, these
# statements have that effect.
FOR_THE_SESSION = {
    "set_role": "SET ROLE random_writer",
    "set_path": "SET search_path = pg_catalog",
    "set_flag": "SET app.flag = {number}",
}
NAMES = ["operation", '"Statement"', "sa_savepoint_1"]
COPY = "COPY public.written (number) FROM STDIN"
UNIQUE = itertools.count()


class Session:
    """Subclasses have the actions that are not one statement."""

    def __init__(self, run, number):
        self.run = run
        self.number = number

    def do(self, number, kind):
        with self.run.noting_errors(number):
            if kind in STATEMENTS:
                name = NAMES[self.run.program.actions[0].session if number % 4 else 0]
                statement = self.sql_of(kind)
                self.execute(statement.format(number=number, session=self.number, name=name))
            else:
                getattr(self, kind)(number)

    def sql_of(self, kind):
        return STATEMENTS[kind]

    def many_writes(self, number):
        for _ in range(52):
            self.execute(WRITE.format(number=number))

    def copy(self, number):
        self.copy_rows([number])

    def failed_copy(self, number):
        self.copy_rows([number, None])

    def end(self):
        while self.is_open():
            self.do(-1 - self.number, "commit" if self.run.program.commits_at_end else "rollback")


def copy_with_psycopg(cursor, numbers):
    lines = "".join("\\N\n" if number is None else f"{number}\n" for number in numbers)
    if hasattr(cursor, "copy_expert"):
        cursor.copy_expert(COPY, io.StringIO(lines))
    else:
        with cursor.copy(COPY) as copy:
            copy.write(lines)


class DjangoSession(Session):
    def __init__(self, run, number):
        super().__init__(run, number)
        self.blocks = []

    def sql_of(self, kind):
        if self.run.is_plain and not self.blocks and kind in FOR_THE_SESSION:
            return FOR_THE_SESSION[kind]
        return super().sql_of(kind)

    def execute(self, statement, values=None):
        """Every other session tells Django about an error, as a model does."""
        mark = django.db.transaction.mark_for_rollback_on_error
        with mark() if self.number else contextlib.nullcontext():
            with django.db.connection.cursor() as cursor:
                cursor.execute(statement, values)
                rows = sorted(cursor.fetchall()) if cursor.description else None
                self.run.results.append((cursor.rowcount, rows))

    def fail_in_driver(self, number):
        self.execute("SELECT %s", [object()])

    def copy_rows(self, numbers):
        with django.db.connection.cursor() as cursor:
            copy_with_psycopg(cursor, numbers)

    def cursor(self, number):
        with django.db.connection.chunked_cursor() as cursor:
            cursor.execute(READ)
            cursor.fetchmany(1)

    def hook(self, number):
        django.db.transaction.on_commit(lambda: self.run.hooks.append(number))

    def begin(self, number):
        block = django.db.transaction.atomic(savepoint=number % 3 > 0, durable=number % 7 == 6)
        block.__enter__()
        self.blocks.append(block)

    def commit(self, number):
        if self.blocks:
            self.blocks.pop().__exit__(None, None, None)

    def rollback(self, number):
        if self.blocks:
            self.blocks.pop().__exit__(LookupError, LookupError(), None)

    def is_open(self):
        return bool(self.blocks)


class AlchemySession(Session):
    def __init__(self, run, number):
        super().__init__(run, number)
        self.session = orm.Session(run.engine)

    def execute(self, statement, values=None):
        result = self.session.execute(text(statement), values)
        self.run.results.append(sorted(result) if result.returns_rows else result.rowcount)

    def fail_in_driver(self, number):
        # In a failed transaction, the error of asyncpg depends on whether it has seen the text.
        self.execute(f"SELECT CAST(:value AS integer), {next(UNIQUE)}", {"value": object()})

    def copy_rows(self, numbers):
        pooled = self.session.connection().connection
        if self.run.engine.dialect.driver != "asyncpg":
            copy_with_psycopg(pooled.cursor(), numbers)
            return
        if None in numbers or numbers[0] % 2:  # or else the COPY may commit by itself
            self.execute("SELECT 1")  # SQLAlchemy begins the transaction of asyncpg only now
        options = {"records": [(n,) for n in numbers], "columns": ["number"]}
        copy = pooled.driver_connection.copy_records_to_table
        await_only(copy("written", schema_name="public", **options))

    def cursor(self, number):
        rows = self.session.execute(text(READ), execution_options={"stream_results": True})
        rows.all()

    def hook(self, number):
        if self.run.program.shape != UNAWAITED:  # after the response it would be too late
            self.run.on_commit(lambda: self.run.hooks.append(number))

    def begin(self, number):
        self.session.begin_nested()

    def commit(self, number):
        (self.session.get_nested_transaction() or self.session).commit()

    def rollback(self, number):
        (self.session.get_nested_transaction() or self.session).rollback()

    def is_open(self):
        return self.session.in_transaction()

    def end(self):
        for _ in self.run.program.actions:  # a commit that fails can leave the session open
            if self.is_open() and self.run.program.commits_at_end:
                self.do(-1 - self.number, "commit")
        for _ in self.run.program.actions:  # in SQLAlchemy 2, so can a close that fails
            if self.is_open():
                with self.run.noting_errors(-1 - self.number):
                    self.session.close()


class Run:
    """One run of a program. Without a context, the package has no part in it."""

    def __init__(self, program, engine, context=None):
        self.program = program
        self.engine = engine
        self.errors = []
        self.results = []
        self.hooks = []
        self.tasks = []
        self.on_commit = context.on_commit if context else lambda hook: hook()
        self.is_plain = context is None
        self._step = context.step if context else self._plain_step
        self._new_session = AlchemySession if engine else DjangoSession

    @contextlib.contextmanager
    def noting_errors(self, number):
        try:
            yield
        except Exception as error:
            cause = getattr(error, "orig", None) or error.__cause__ or error
            sqlstate = getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
            self.errors.append((number, type(error).__name__, sqlstate or ""))

    def start(self):
        shape = self.program.shape
        if shape == INTERLEAVED:
            self._interleave()
        for number in range(SESSIONS):
            if shape == SEQUENTIAL:
                self._run_session(number)
            elif shape == STEPS:
                self._step(f"session {number}", lambda: self._run_session(number))
            elif shape in (PARALLEL, UNAWAITED):
                self.tasks.append(asyncio.ensure_future(greenlet_spawn(self._run_session, number)))
        if shape == PARALLEL:
            await_only(self.wait_for_tasks())
        if shape == UNAWAITED:
            await_only(asyncio.sleep(0))  # they begin
        self._end_plain_settings()

    async def wait_for_tasks(self):
        await asyncio.gather(*self.tasks)

    def _plain_step(self, name, function):
        function()
        self._end_plain_settings()

    def _end_plain_settings(self):
        if self.is_plain and self.engine is None:
            django.db.connection.cursor().execute("RESET ROLE; RESET search_path; RESET app.flag")

    def _run_session(self, session_number):
        session = self._new_session(self, session_number)
        for number, action in self.program.numbered(session_number):
            session.do(number, action.kind)
        session.end()

    def _interleave(self):
        sessions = [self._new_session(self, number) for number in range(SESSIONS)]
        for number, action in self.program.numbered():
            sessions[action.session].do(number, action.kind)
        for session in reversed(sessions):
            session.end()
