"""The HTTP header Idempotency-Key, with the keys in the application's own PostgreSQL database.

Use one of the modules django, fastapi and flask, whose docstrings have the options and the rare
cases of each framework. This text has what they share. Trio and SQLAlchemy on SQLite are not
supported, and cause a 500.

Patterns and bodies
-------------------

In a pattern of the option routes, * matches one segment, as do :id, {id} and <int:id>. A
placeholder can also be part of a segment, as in /files/{name}.json. A final ** matches the path
before it and everything below. Matching ignores the query, case, percent-encoding and extra
slashes. Below a path prefix, a pattern matches with and without the prefix.

The log names a route by a pattern that you can copy. Where the framework has no template for a
segment, that name has * if the segment has a digit or at least 20 characters, so check that a
copied pattern covers only the routes that you mean.

The option max_body_values bounds how much of a body we parse. After decompression, its default of
100,000 allows 2.1 MiB of JSON or of text in a form, 10,000 fields and 100,000 escapes in a
URL-encoded form, and 136 KiB for the headers of an upload's parts. No value allows more than 64 MiB
of JSON or text. Each concurrent request can take memory in proportion, so choose the lowest value
that your clients need. Any body with a key is limited to 2 GB, and a large one is buffered in a
temporary file. A malformed upload is left to your framework's parser and limits.

Own commits
-----------

The handler's first committed write marks its key, and no retry runs the handler after that. We see
the writes on Django's connections, or on your engine and Flask-SQLAlchemy's binds, also in tasks,
sync_to_async and threads that copy the context variables. Call mark_effect() before any other
write: in another thread, to a foreign table, or in a new transaction that middleware or a teardown
function begins after the handler.

COPY, executemany, DDL and any use of the driver's raw connection can mark the key without changing
anything. The setting bookkeeping_tables does not exempt executemany or COPY in autocommit, nor a
commit with after_commit listeners of SQLAlchemy.

Your application may end a transaction after the handler, as in a middleware or in Flask's
after_request. If the handler has left writes or unsaved objects in it, we store a success and run
the on_commit hooks only when that transaction ends, and retries get request_in_progress until then.
The first client gets the handler's response unchanged, so only a replay has the headers that we
add, such as Location. Then:

- If the transaction commits, retries get a replay.
- If it rolls back or its session closes, but the client still gets the handler's status (or a 2xx
  after an earlier commit), retries get a replay, because that is what the client was told. This
  includes a rollback that a failing background task of FastAPI causes, and a redirect to an error
  page with the same status.
- If its commit fails, or it rolls back and the client gets another status, the hooks do not run. A
  retry runs the handler, or gets outcome_unknown if an earlier commit has marked the key. The same
  holds for a rollback after the application has returned, as in a WSGI or ASGI middleware around
  it, or in Flask's `with app.test_client()`.
- If you commit on the driver's own connection, retries can get outcome_unknown.

A hook can run after its session has closed, so give it values, and not objects that still have to
load.

A stream other than server-sent events is buffered until it ends. If it lasts over 30 seconds, it is
sent but not stored. An empty body can lose its Content-Type.

If the database stalls, a request waits for the claim of its key, and its response waits until it is
stored. Our own statements time out after database_timeout, but those that commit do so only if you
set that option.

From its third request with a key on, a psycopg connection prepares our two calls, except behind a
pooler such as PgBouncer. After your DEALLOCATE ALL or DISCARD ALL, PostgreSQL logs one error, and
we repeat only our call. These calls bypass Django's cursors and SQLAlchemy's events, so tracing
there omits them.

One transaction
---------------

All sessions of a request share one connection, so they see each other's uncommitted rows, and
parallel transactions run one after the other. Other databases and your own threads are outside of
the transaction, so a retry repeats their writes. A stream has 30 seconds to end, and a task that
has written may idle for 10 seconds.

After a timeout in ASGI middleware, nothing more commits. After a timeout in a proxy or in another
WSGI thread, the handler commits and the retry gets a replay. The error pages of Django's and
Flask's HTTP exceptions become Problem Details (RFC 9457), except for forms.

The following could leave other rows than they would without a key. So the request gets a 500 and
commits nothing, even if the handler catches the error, and the log names the cause. Change the
handler, or keep own commits, if it:

- Sends BEGIN, COMMIT or ROLLBACK as SQL. <!-- refusal: python-commit-as-sql -->
- Runs PREPARE TRANSACTION, VACUUM, or a procedure that commits.
- Raises the isolation level, or sets SQLAlchemy's postgresql_readonly.
- Responds with a 3xx other than 301, 302 or 303 after a write or a hook.
  <!-- refusal: python-redirect-after-write -->
- Rolls back a transaction after writing outside of it while it was open, for example in a second
  session. <!-- refusal: python-write-beside-rollback -->
- Commits while another of its transactions violates a deferred constraint.
  <!-- refusal: python-deferred-constraint -->
- Catches a failed statement after 50 writes in autocommit. Put that statement into a transaction.
  <!-- refusal: python-failure-after-many-writes -->
- Rolls back a session while another session has a savepoint, or reads a server-side cursor.
  <!-- refusal: python-cursor-beside-rollback -->
- Ends the transaction on the driver's raw connection, or catches an error there without rolling
  back. <!-- refusal: python-unseen-error -->
- Succeeds while an SQLAlchemy session has uncommitted writes, even if later code would commit them.
- Reconnects in Django, or succeeds after set_rollback(True) or savepoint_rollback() outside of
  atomic().

SQLAlchemy
----------

With own commits, we open a second pool for our own statements. If sessions join a connection's
transaction that began before the request reached Flask or FastAPI, we take that for a test's
rollback fixture, and store the response without waiting for its commit. So begin a real transaction
of that kind in before_request, or with add_middleware. Keys survive such a fixture, so give each
test new keys.

In one transaction:

- Flask-SQLAlchemy's other binds, engine.raw_connection() and engine.execution_options() are outside
  of the transaction. With an asynchronous driver, run a statement through SQLAlchemy before you use
  driver_connection.
- A session that is open when the handler starts is committed, and moves to the request's
  connection. We repeat only its SET and set_config() calls there, so if your own SQL function
  chooses the tenant, call it in an after_begin listener. If that session had a stricter isolation
  level than the engine, the request fails when the handler uses it.
- Listeners for after_commit run before the request commits, so use on_commit() for jobs.

In a handler with steps, commit inside each step.

With SQLAlchemy 2 and asyncpg before 0.32, a request can hang after a failover despite
command_timeout, with or without a key, because closing the connection waits for the dead server.
Upgrade asyncpg, or call connection.driver_connection.terminate() in a listener for the pool's event
invalidate.

The cleanup commits each batch, so to call idempotency_cleanup() through an engine, create that with
isolation_level='AUTOCOMMIT'.

ASGI
----

A handler with a key runs to its end, so your code learns of a client's disconnect only after the
response. Forms and requests with a key run in a task of their own. Code around the application
therefore misses their context variables, and cancels them late, so add middleware that cancels
requests with add_middleware.

The log
-------

The logger pg_idempotency warns if a write with a key was not protected. It stays enabled after
Alembic's fileConfig(), so only a level or a filter silences it. To notice authentication that runs
too late, we call principal once more after an anonymous request has succeeded.

The warning misses a 301 or 302 from middleware, which we take for a redirect to the login, and
responses of Django middleware above ours or of WSGI middleware that was added after idempotency().
If a request reaches no view, we look for its key only in the header.

What the package patches
------------------------

We replace the following members to see commits, disconnects and the status that a client finally
gets. The replacements also run for requests without a key. Some members are private, so run your
tests after you upgrade a framework.

- Django: ASGIHandler.__call__, and BaseHandler's get_response, get_response_async and
  resolve_request. With own commits, every connection's connect, close, connection, on_commit,
  _commit, _rollback and _prepare_cursor. In one transaction, the methods of the request's
  connection.
- Django REST framework: Request._authenticate.
- Flask: Flask.__call__, and your application's dispatch_request and wsgi_app.
- FastAPI: FastAPI.__call__, APIRoute.handle (with protect), and middleware_stack (in the lifespan).
- SQLAlchemy: your engine's connect, and AsyncConnection.get_raw_connection. With own commits, also
  Engine.raw_connection, AsyncEngine.raw_connection, Connection.connection, and the dialect's
  methods that execute, commit and roll back.
- asyncpg with command_timeout: the connection's _config, during our statements.

The package also listens to the events of all engines, pools and sessions, counts the bytes that are
read from wsgi.input, and adds the attribute idempotency to the request class. With psycopg 3, it
sends some of its own statements through undocumented parts of the driver.
"""

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from pg_idempotency._base.context import Idempotency, current
from pg_idempotency._base.installation import install

__all__ = ["Event", "Handler", "Idempotency", "current", "in_steps", "install", "observers"]
__version__ = "2.1.0"


class Event(NamedTuple):
    """One thing that happened to a request, for metrics. It never contains a key or a body.

    kind: started, replayed, refused, stored, not_stored, retried, in_doubt or failed.
    detail: for refused, the code of the problem. For failed, the reason, which is exactly
    outcome_unknown if retries are refused until somebody releases or resolves the key, and
    lost_key if the key was settled or lost while its handler was running.
    action: each step has events of its own, with the step's name appended.
    """

    kind: str
    action: str
    status: int | None
    detail: str | None


Handler = TypeVar("Handler", bound=Callable[..., Any])


def in_steps(handler: Handler) -> Handler:
    """A decorator for a handler that calls other services.

    The handler runs without a transaction. Each of its calls of request.idempotency.step() has a
    transaction of its own.

    In Django, make this the outermost decorator. An error from abort(), HTTPException or Http404 is
    stored like any other response. Test such a handler through your framework's test client,
    because a direct call has no key.
    """
    setattr(handler, "in_steps", True)
    return handler


# Functions that get each Event. They run in the thread of the request, so they must be quick:
#
#     pg_idempotency.observers.append(lambda event: print(event.kind, event.action))
observers: list[Callable[[Event], object]] = []
