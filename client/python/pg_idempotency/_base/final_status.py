"""The status that a whole application sends. Its middleware can replace that of a handler."""

import contextlib
import contextvars
import functools
import threading
from collections.abc import Callable, Iterator
from typing import Any

type Listener = Callable[[int], None]
type WSGI = Callable[[dict[str, Any], Callable[..., Any]], Any]

IN_ENVIRON = "pg_idempotency.final_status"

_current: contextvars.ContextVar[FinalStatus | None] = contextvars.ContextVar(
    "final_status", default=None
)


class FinalStatus:
    """One request has one. is_running says whether the call of the application is under way."""

    def __init__(self) -> None:
        self.is_running = False
        self._lock = threading.Lock()
        self._status: int | None = None
        self._listeners: list[Listener] = []

    @property
    def has_listeners(self) -> bool:
        return bool(self._listeners)

    def listen(self, listener: Listener) -> None:
        """The listener is called once, after the earlier ones. It is called now if it is late."""
        with self._lock:
            if self._status is None:
                self._listeners.append(listener)
                return
        listener(self._status)

    def announce(self, status: int) -> None:
        """Only the first call counts."""
        with self._lock:
            if self._status is not None:
                return
            self._status, listeners, self._listeners = status, self._listeners, []
        for listener in listeners:
            listener(status)


def current() -> FinalStatus:
    """Outside of an application that we watch, the result never announces anything."""
    return _current.get() or FinalStatus()


@contextlib.contextmanager
def watching() -> Iterator[FinalStatus]:
    """Encloses the call of an application. If that announces no status, it has failed."""
    final = FinalStatus()
    final.is_running = True
    try:
        with _current.set(final):
            yield final
    finally:
        final.is_running = False
        final.announce(500)


def call_wsgi(application: WSGI, environ: dict[str, Any], start_response: Any) -> Any:
    """Calls an application, and watches its status unless an enclosing call already does."""
    if IN_ENVIRON in environ and environ[IN_ENVIRON].is_running:
        return application(environ, start_response)
    with watching() as final:
        environ[IN_ENVIRON] = final
        statuses: list[int] = []

        def start(status: str, *arguments: Any, **options: Any) -> Any:
            statuses.append(int(status[:3]))
            return start_response(status, *arguments, **options)

        # A teardown can still raise after start_response, and the server then sends a 500.
        body = application(environ, start)
        if statuses:
            final.announce(statuses[-1])
        return body


@functools.cache  # once
def watch_wsgi(application_class: Any) -> None:
    """Wraps __call__, because only that method encloses all middleware of an application."""
    original = application_class.__call__

    @functools.wraps(original)
    def call(application: Any, environ: dict[str, Any], start_response: Any) -> Any:
        return call_wsgi(functools.partial(original, application), environ, start_response)

    application_class.__call__ = call
