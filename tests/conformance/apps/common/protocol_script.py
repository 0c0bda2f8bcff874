"""The handler of tests/conformance/protocol/README.md, for the services in Python."""

import contextlib
import contextvars
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pg_idempotency
from pg_idempotency._exchange.messages import Route

ROUTES = ("plain", "secret", "location", "steps", "required", "ttl", "ignore")
ROUTES += ("listed", "own", "own_ignore", "own_secret")
LISTED = {"temporary_statuses": [410, 423, 503], "replay_cookies": ["basket", "theme"]}
RULES = {
    "/required": {"key_required": True},
    "/ttl": {"ttl": "30 days"},
    "/ignore": {"ignored_fields": ["/sent_at"]},
    "/listed": LISTED,
    "/own": {"atomic": False, **LISTED},
    "/own_ignore": {"atomic": False, "ignored_fields": ["/sent_at"]},
    "/own_secret": {"atomic": False},
}
# A second instance of the package serves these routes. It has own commits by default.
ANY_ROUTES = ("any/own", "any/plain", "any/steps")
ANY_OPTIONS = {
    "key_format": "text",
    "max_body_values": int(os.environ.get("MAX_BODY_VALUES", 3000)),
    "routes": {"/any/own": {"temporary_statuses": [500]}, "/any/plain": {"atomic": True}},
}


def write_event(event):
    """One write, so that the lines of two threads do not mix."""
    sys.stderr.write(f"conformance event: {event.kind} {event.status or 0} {event.detail or ''}\n")
    sys.stderr.flush()


pg_idempotency.observers.append(write_event)


def location(path):
    return "/orders/{resource_id}" if path == "/location" else None


# The package has no option for the action. It takes the method and the path, such as POST /plain.
_route_of = Route.of
Route.of = lambda action, *others: _route_of(action.replace("POST /", "conformance."), *others)


def for_route(name, view):
    """Gives a view the rules of its route. Each route needs a view of its own."""
    return pg_idempotency.in_steps(view) if name.endswith("steps") else view


# An event that is set when the response to the current request has been sent.
responded = contextvars.ContextVar("responded")


def announcing_responses(wsgi_app):
    def app(environ, start_response):
        responded.set(threading.Event())
        with contextlib.closing(wsgi_app(environ, start_response)) as body:
            yield from body
        responded.get().set()

    return app


class Script:
    """Does what the header Script says. A subclass has the ways of its framework."""

    def __init__(self, idempotency, route, header):
        self.idempotency = idempotency
        self._route = route.rpartition("/")[2]
        self._script = json.loads(header)

    def execute(self, statement):
        """Returns the first value of the result, if there is one."""
        raise NotImplementedError

    def transaction(self):
        """A context manager that rolls back after an exception."""
        raise NotImplementedError

    def http_exception(self, status, headers):
        """Returns the exception that the framework turns into that response."""
        raise NotImplementedError

    def step(self, name, function):
        return self.idempotency.step(name, function)

    def mark_effect(self):
        self.idempotency.mark_effect()

    def sleep(self, seconds):
        time.sleep(seconds)

    def add_hook(self, statement):
        self.idempotency.on_commit(lambda: self.execute(statement))

    def in_thread(self, function):
        """Returns a future. The thread belongs to the request, because it copies the context."""
        return ThreadPoolExecutor(1).submit(contextvars.copy_context().run, function)

    def execute_beside(self, statement):
        self.in_thread(lambda: self.execute(statement)).result()

    def after_response(self, function):
        def wait_and_run():
            responded.get().wait()
            function()

        self.in_thread(wait_and_run)

    def respond(self):
        """Returns the body, the status and the headers."""
        if self._route in ("secret", "own_secret"):
            self.idempotency.one_time_secret()
        results = self._run_all(self._script["actions"], is_between_steps=self._route == "steps")
        body = self._script["body"]
        content = json.dumps(results).encode() if body is None else bytes.fromhex(body)
        return content, self._script["status"], [tuple(pair) for pair in self._script["headers"]]

    def _run_all(self, actions, is_between_steps=False):
        return [result for action in actions for result in self._run(is_between_steps, **action)]

    def _run(self, is_between_steps, do, text, actions):
        if do == "sql" and is_between_steps:
            # The rules expect a refusal here, but the package would let it commit by itself.
            raise RuntimeError("this handler has statements only in its steps")
        if do == "query":
            return [str(self.execute(text))]
        if do == "key":
            return [self.idempotency.key(text)]
        if do == "step":
            return self.step(text, lambda: self._run_all(actions))
        if do == "commit":
            with self.transaction():
                return self._run_all(actions)
        self._run_without_result(do, text, actions)
        return []

    def _run_without_result(self, do, text, actions):
        if do == "sql":
            self.execute(text)
        elif do == "catch":
            with contextlib.suppress(Exception):
                self.execute(text)
        elif do == "wrap":
            try:
                self.execute(text)
            except Exception as error:
                raise RuntimeError("wrapped") from error
        elif do == "rollback":
            with contextlib.suppress(InterruptedError), self.transaction():
                self._run_all(actions)
                raise InterruptedError
        elif do == "hook":
            self.add_hook(text)
        elif do == "beside":
            self.execute_beside(text)
        elif do == "later":
            self.after_response(lambda: self._run_all(actions))
        elif do == "mark":
            self.mark_effect()
        elif do == "sleep":
            self.sleep(int(text) / 1000)
        elif do == "redirect":
            raise self.http_exception(303, {"Location": text})
        elif do == "refuse":
            raise self.http_exception(int(text), {})
        elif do == "ignore":
            with contextlib.suppress(Exception):
                self._run_all(actions)
        else:
            raise RuntimeError(f"planned, or an unknown action: {do}")


class EngineScript(Script):
    """On an engine of SQLAlchemy. A statement outside of a transaction has one of its own."""

    def __init__(self, engine, prepared, outer, *arguments):
        """The middleware has taken prepared, and begun a transaction on outer. Each can be None."""
        super().__init__(*arguments)
        self._prepared = prepared
        self._engine = engine
        self._connection = outer

    def has_autocommit(self):
        """Whether a statement with own commits can run without a transaction."""
        return self._prepared is None  # there, that mode would last for the whole request

    def connect(self):
        return contextlib.nullcontext(self._prepared) if self._prepared else self._engine.connect()

    def execute_beside(self, statement):
        with self._engine.begin() as connection:
            _value_of(connection, statement)

    @contextlib.contextmanager
    def transaction(self):
        outer = self._connection
        with contextlib.nullcontext(outer) if outer else self.connect() as connection:
            with connection.begin_nested() if outer else connection.begin():
                self._connection = connection
                try:
                    yield
                finally:
                    self._connection = outer

    def execute(self, statement):
        if self._connection is None and self._route.startswith("own") and self.has_autocommit():
            with self.connect() as connection:
                return _value_of(
                    connection.execution_options(isolation_level="AUTOCOMMIT"), statement
                )
        with contextlib.nullcontext() if self._connection else self.transaction():
            return _value_of(self._connection, statement)


def _value_of(connection, statement):
    result = connection.exec_driver_sql(statement, execution_options={"no_parameters": True})
    return result.scalar() if result.returns_rows else None
