"""Reads and sends the bodies of Starlette's requests and responses, as ASGI messages."""

import asyncio
import collections
import contextlib
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from anyio.lowlevel import checkpoint
from starlette.background import BackgroundTask, BackgroundTasks
from starlette.concurrency import run_in_threadpool
from starlette.datastructures import UploadFile
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Message, Receive, Scope, Send

from pg_idempotency._exchange.messages import WholeBody
from pg_idempotency._fastapi import private, threads
from pg_idempotency._fingerprint import bodies, fingerprint, forms
from pg_idempotency._fingerprint.bodies import MULTIPART, Body, check_length, limit_of
from pg_idempotency._fingerprint.bodies import media_type_of
from pg_idempotency._fingerprint.form_parts import check_fields
from pg_idempotency._fingerprint.forms import FIELD, TYPES
from pg_idempotency._fingerprint.limits import Limits
from pg_idempotency._own_commits.streams import StreamStart


class Recording:
    """The body of a request, which each dependency and the endpoint read from its beginning."""

    def __init__(self, request: Request) -> None:
        self.body = Body(limit=limit_of(request.headers.get("Content-Type", "")))
        self._request = request
        self._receive_later = request.receive  # for the messages after the body
        self._is_complete = False
        self.error: Exception | None = None

    async def read(self) -> None:
        """Raises TooLarge. Each call repeats an error, because a reader may have caught it."""
        if self.error is not None:
            raise self.error
        if self._is_complete:
            return
        try:
            await self._read()
        except Exception as error:
            self.error = error
            raise
        self._is_complete = True

    async def _read(self) -> None:
        request = self._request
        check_length(request.headers.get("Content-Type", ""), request.headers.get("Content-Length"))
        if type(request).body is not Request.body:  # such as a subclass that decompresses it
            self.body.add(await request.body())
        else:
            async for piece in request.stream():
                self.body.add(piece)
        private.starlette_rewind(request, self.again().receive)

    def again(self) -> Request:
        """The same request, with its body from the beginning."""
        position, has_more = 0, True

        async def receive() -> Message:
            nonlocal position, has_more
            if not has_more:
                return await self._receive_later()
            piece = self.body.read_at(position, bodies.PIECE)
            position += len(piece)
            has_more = position < self.body.size
            return {"type": "http.request", "body": piece, "more_body": has_more}

        return Request(self._request.scope, receive)


class LazyRecording:
    """A Recording that begins when somebody first needs the body. close_later() then gets it."""

    def __init__(self, request: Request, close_later: Callable[[Body], None]) -> None:
        self._request = request
        self._close_later = close_later
        self._recording: Recording | None = None

    @property
    def has_begun(self) -> bool:
        return self._recording is not None

    async def whole(self) -> Recording:
        """Reads what the client has not yet sent. Raises TooLarge."""
        if self._recording is None:
            self._recording = Recording(self._request)
            self._close_later(self._recording.body)
        await self._recording.read()
        return self._recording

    def check(self) -> None:
        """Raises the error of a failed recording, which the application may have caught."""
        if self._recording is not None and self._recording.error is not None:
            raise self._recording.error

    def copy_of_request(self) -> Request:
        """The same request. The recording begins only if somebody reads its body."""
        copy: Request | None = None

        async def receive() -> Message:
            nonlocal copy
            if copy is None:
                await checkpoint()  # is_disconnected() cancels its call, and must record nothing
                copy = (await self.whole()).again()
            return await copy.receive()

        return Request(self._request.scope, receive)


def has_short_body(request: Request) -> bool:
    """Whether its Content-Length says that its recording needs no file."""
    try:
        return int(request.headers["Content-Length"]) <= bodies.IN_MEMORY
    except KeyError, ValueError:
        return False


def tasks_inside_of(
    context: AbstractContextManager[object], background: BackgroundTask
) -> BackgroundTasks:
    """The same tasks. The context begins before them, and ends after them even if one fails."""

    async def run() -> None:
        with context:
            await background()

    return BackgroundTasks([BackgroundTask(run)])


def has_tasks(response: Response) -> bool:
    """Whether background tasks run after it. Their list can be empty."""
    return bool(getattr(response.background, "tasks", response.background))


def path_of(request: Request) -> bytes:
    """The path as the client sent it. Some servers leave the query on it."""
    return bytes(request.scope.get("raw_path") or request.url.path.encode())


async def form_keys_of(request: Request, limits: Limits = Limits()) -> list[str]:
    """Returns the values of the hidden field."""
    content_type = request.headers.get("Content-Type", "")
    if media_type_of(content_type) not in TYPES:
        return []
    start, is_whole = await _start_of(request)
    return forms.keys_in(content_type, start, is_whole, limits)


def has_read_field(request: Request) -> bool:
    form = private.starlette_read_form(request)
    return bool(form and form.get(FIELD))


async def described(
    request: Request, recording: Recording, limits: Limits = Limits()
) -> fingerprint.Request:
    """Returns the request for the fingerprint."""
    body = recording.body
    content_type = request.headers.get("Content-Type", "")
    form = None
    if media_type_of(content_type) == MULTIPART:
        if body.size > min(limits.header_bytes, limits.text_bytes):
            await run_in_threadpool(check_fields, content_type, body, limits)
        with contextlib.suppress(Exception):  # the endpoint gets that error, if it reads the form
            form = await recording.again().form()
    return fingerprint.Request(
        method=request.method,
        path=path_of(request).decode(errors="surrogateescape").partition("?")[0],
        query=request.scope["query_string"],
        content_type=content_type,
        body=body,
        form=None if form is None else _parsed(form.multi_items()),
        content_encoding=request.headers.get("Content-Encoding", ""),
        limits=limits,
    )


async def admit(request: Request, admission: contextlib.AsyncExitStack, has_body: bool) -> None:
    """Waits until there is a thread for a request.

    If FastAPI is going to read a body, that comes first, so a slow client keeps nobody out.
    """
    if not has_body or private.starlette_read_body(request) is not None:
        await admission.enter_async_context(threads.admitted())
        return
    receive = request.receive

    async def receive_and_admit() -> Message:
        message = await receive()
        if message["type"] == "http.request" and not message.get("more_body"):
            private.starlette_set_receive(request, receive)
            await admission.enter_async_context(threads.admitted())
        return message

    private.starlette_set_receive(request, receive_and_admit)
    admission.callback(private.starlette_set_receive, request, receive)


async def read_stream(response: Response, scope: Scope, body: WholeBody) -> Response:
    """Reads a streamed response to its end. It can choose its status late, as for a Range."""
    start: Message = {"status": response.status_code, "headers": []}

    async def keep(message: Message) -> None:
        if message["type"] == "http.response.start":
            start.update(message)
        body.add([message.get("body", b"")])

    background, response.background = response.background, None
    await response({**scope, "extensions": {}}, _receive_nothing, keep)
    return _whole(start, bytes(body), background)


async def read_or_send_stream(response: Response, request: Request) -> Response:
    """Reads a stream. If it is too long or breaks off, the client gets all but its end now."""
    head: Message = {"status": response.status_code, "headers": []}
    start = StreamStart(response.headers.get("Content-Type", ""))
    end = StreamEnd(status_code=response.status_code, background=response.background)
    send, is_sending = private.starlette_send(request), asyncio.Event()

    async def begin_sending() -> None:
        is_sending.set()
        await send(head)
        await send({"type": "http.response.body", "body": b"".join(start.parts), "more_body": True})

    async def keep_or_send(message: Message) -> None:
        if message["type"] == "http.response.start":
            head.update(message)
            end.status_code = message["status"]
        elif not is_sending.is_set():
            start.add(message.get("body", b""))
            if message.get("more_body") and not start.has_room:
                await begin_sending()
        elif message.get("more_body"):
            await send(message)
        else:
            end.message = message

    async def receive() -> Message:
        """A stream without an end stops when its client hangs up."""
        await is_sending.wait()
        return await request.receive()

    response.background = None
    try:
        await response({**request.scope, "extensions": {}}, receive, keep_or_send)
    except Exception as error:
        if "type" not in head:  # it has no status yet, so it becomes a 500
            raise
        end.error = error
        if not is_sending.is_set():
            await begin_sending()
    return end if is_sending.is_set() else _whole(head, b"".join(start.parts), end.background)


async def _receive_nothing() -> Message:
    return await asyncio.Future()


def _whole(start: Message, body: bytes, background: Any) -> Response:
    whole = Response(body, start["status"], background=background)
    whole.raw_headers = list(start["headers"])
    return whole


class StreamEnd(Response):
    """The last part of a streamed response. The client gets it after the key is closed."""

    message: Message | None = None
    error: Exception | None = None  # that has broken the stream off

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self.error is not None:
            raise self.error
        if self.message:
            await send(self.message)
        if self.background:
            await self.background()


async def _start_of(request: Request) -> tuple[bytes, bool]:
    """Returns the beginning of the body, and whether that is all.

    The endpoint can still read it.
    """
    body = private.starlette_read_body(request)
    if body is not None:
        return body, True
    receive, start = request.receive, bytearray()
    messages: collections.deque[Message] = collections.deque()
    while len(start) < forms.START and (not messages or messages[-1].get("more_body")):
        messages.append(await receive())
        start += messages[-1].get("body", b"")

    async def receive_again() -> Message:
        return messages.popleft() if messages else await receive()

    private.starlette_set_receive(request, receive_again)
    return bytes(start), not messages[-1].get("more_body")


def _parsed(items: list[tuple[str, Any]]) -> fingerprint.ParsedForm:
    texts = [(name, value) for name, value in items if not isinstance(value, UploadFile)]
    files = [
        (name, file.filename, file.content_type, file.file)
        for name, file in items
        if isinstance(file, UploadFile)
    ]
    return fingerprint.ParsedForm(texts, files, is_copy=True)
