"""Tells a client that hangs up from a timeout, on ASGI. Both can cancel the task of a handler.

After a hang-up, a keyed handler runs to its end and commits, so the retry gets a replay. After a
timeout, the handler commits nothing more. Only the outermost layer of an application sees the HTTP
server's messages and the status that the client gets, so we wrap the application's __call__.
"""

import asyncio
import contextlib
import functools
from collections.abc import Awaitable, Callable, Coroutine, MutableMapping
from contextlib import AbstractContextManager
from typing import Any

from pg_idempotency._base import final_status
from pg_idempotency._exchange.messages import SAFE_METHODS
from pg_idempotency._exchange.runner import has_background_threads
from pg_idempotency._fingerprint.bodies import media_type_of
from pg_idempotency._fingerprint.forms import TYPES

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

CLIENT = "pg_idempotency.client"  # in the scope
DISCONNECT = "http.disconnect"

_headers: set[bytes] = set()  # that can carry a key
_tasks: set[asyncio.Task[Any]] = set()  # the event loop has only weak references


class Cancellation:
    """Passes the cancellation of a request on to the task in which we run its application."""

    def scope(self) -> AbstractContextManager[object]:
        """Encloses the application in that task."""
        return contextlib.nullcontext()

    async def pass_on(self, task: asyncio.Task[None]) -> bool:
        """Waits for the end of the task. Returns whether the request counts as cancelled."""
        task.cancel()
        await task
        return True


def watch_clients(
    application_class: Any,
    header: str,
    cancellation: Callable[[], Cancellation] = Cancellation,
    adds_lifespan: bool = False,
) -> None:
    """Makes all applications of a class watch the clients of requests that can have a key."""
    _headers.add(header.lower().encode())
    _replace_call(application_class, cancellation, adds_lifespan)


def begin_keyed(scope: Scope, on_timeout: Callable[[], None]) -> None:
    """Call this before a keyed handler, from any thread. It does nothing outside of ASGI."""
    if CLIENT in scope:
        scope[CLIENT].on_timeout.append(on_timeout)


def if_recovered(scope: Scope, function: Callable[[], None]) -> None:
    """Call this after an exception. The function runs if the client still gets no 5xx."""
    if CLIENT in scope:
        scope[CLIENT].on_recovery.append(function)


def is_on_asyncio() -> bool:
    """Whether the caller is a task of asyncio. A server of ASGI can also run on Trio."""
    try:
        return asyncio.current_task() is not None
    except RuntimeError:  # this thread has no event loop of asyncio
        return False


def start_task[T](coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task that can outlive its request. The shutdown of the application waits for it."""
    task = asyncio.create_task(coroutine, name="pg_idempotency")
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class Client:
    """The connection of one request, between the server and the application."""

    def __init__(self, receive: Receive, send: Send, cancellation: Cancellation) -> None:
        self.on_timeout: list[Callable[[], None]] = []  # empty unless the request is keyed
        self.on_recovery: list[Callable[[], None]] = []
        self._receive = receive
        self._send = send
        self._cancellation = cancellation
        self._has_left = False
        self._has_response = asyncio.Event()

    async def serve(self, application: Callable[..., Awaitable[None]], scope: Scope) -> None:
        """Runs the application in a task of its own, which outlives a hang-up."""
        task = start_task(self._run(application, scope))
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            if self._is_keyed_and_running() and await self._has_hung_up():
                raise
            self._time_out()
            if await self._cancellation.pass_on(task):
                raise

    async def _run(self, application: Callable[..., Awaitable[None]], scope: Scope) -> None:
        scope[CLIENT] = self
        try:
            with self._cancellation.scope(), final_status.watching() as final:
                send = functools.partial(self._send_for_application, final)
                await application(scope, self._receive_for_application, send)
        finally:
            scope.pop(CLIENT, None)
            self._has_response.set()

    async def _receive_for_application(self) -> Message:
        """Holds back the news of a hang-up, because Django and some middleware then cancel."""
        if not self._has_left:
            message = await self._receive()
            if message["type"] != DISCONNECT:
                return message
            self._has_left = True
        if self._is_keyed_and_running():
            await self._has_response.wait()
        return {"type": DISCONNECT}

    async def _send_for_application(
        self, final: final_status.FinalStatus, message: Message
    ) -> None:
        if message["type"] == "http.response.start":
            final.announce(message["status"])
            if message["status"] >= 400:  # with a 202, a middleware wants the handler to go on
                self._time_out()
            if message["status"] < 500:
                for function in self.on_recovery:
                    function()
            self._has_response.set()
        await self._send(message)

    def _is_keyed_and_running(self) -> bool:
        return bool(self.on_timeout) and not self._has_response.is_set()

    async def _has_hung_up(self) -> bool:
        """Asks the server, which replies at once if the client has left. We have read the body."""
        question = asyncio.ensure_future(self._receive_for_application())
        with contextlib.suppress(asyncio.CancelledError):  # AnyIO cancels again and again
            await asyncio.sleep(0)
        question.cancel()
        return self._has_left

    def _time_out(self) -> None:
        for function in self.on_timeout:
            function()


@functools.cache
def _replace_call(
    application_class: Any, cancellation: Callable[[], Cancellation], adds_lifespan: bool
) -> None:
    original = application_class.__call__

    @functools.wraps(original)
    async def call(application: Any, scope: Scope, receive: Receive, send: Send) -> None:
        if not is_on_asyncio():  # no keyed handler runs on Trio
            await original(application, scope, receive, send)
        elif scope["type"] == "lifespan":
            receive = functools.partial(_after_our_tasks, receive)
            try:
                await original(application, scope, receive, send)
            except ValueError:  # Django refuses the lifespan in this way
                if not adds_lifespan:
                    raise
                await _serve_lifespan(receive, send)
        elif CLIENT in scope or not _can_have_key(scope):
            await original(application, scope, receive, send)
        else:
            client = Client(receive, send, cancellation())
            await client.serve(functools.partial(original, application), scope)

    application_class.__call__ = call


async def _serve_lifespan(receive: Receive, send: Send) -> None:
    """Waits for our threads. uvicorn exits by raising SIGTERM again, which would kill them."""
    await receive()
    await send({"type": "lifespan.startup.complete"})
    await receive()
    while has_background_threads():
        await asyncio.sleep(0.05)
    await send({"type": "lifespan.shutdown.complete"})


async def _after_our_tasks(receive: Receive) -> Message:
    """Holds back the news of a shutdown, because the application then closes its engine."""
    message = await receive()
    if message["type"] == "lifespan.shutdown" and _tasks:
        loop = asyncio.get_running_loop()
        while running := [task for task in tuple(_tasks) if task.get_loop() is loop]:
            await asyncio.wait(running)
    return message


def _can_have_key(scope: Scope) -> bool:
    if scope["type"] != "http" or scope["method"] in SAFE_METHODS:
        return False
    headers = {name.lower(): value for name, value in scope.get("headers", ())}
    is_form = media_type_of(headers.get(b"content-type", b"").decode("latin-1")) in TYPES
    return is_form or not _headers.isdisjoint(headers)
