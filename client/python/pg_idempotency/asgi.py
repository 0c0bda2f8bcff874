"""Bodies of requests and responses in Starlette, which are streams of ASGI messages."""

from __future__ import annotations

import asyncio
import collections
import contextlib
from typing import Any, AsyncIterator

from starlette.datastructures import UploadFile
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Message, Receive, Scope, Send

from pg_idempotency import fingerprint, private, threads
from pg_idempotency.form_parts import MULTIPART, media_type_of, read_form
from pg_idempotency.forms import FIELD, IN_MEMORY, TYPES
from pg_idempotency.messages import WholeBody


def again(request: Request, body: bytes) -> Request:
    """The same request, with its body from the beginning."""
    messages = [{"type": "http.request", "body": body, "more_body": False}]

    async def receive() -> Message:
        return messages.pop() if messages else await request.receive()

    return Request(request.scope, receive)


def objects_of_middleware(request: Request) -> list[object]:
    return [request.scope.get("user"), *request.scope.get("state", {}).values()]


def path_of(request: Request) -> bytes:
    """The path as the client sent it. Some servers leave the query on it."""
    return bytes(request.scope.get("raw_path") or request.url.path.encode())


async def form_keys_of(request: Request) -> list[str]:
    """Returns the values of the hidden field."""
    content_type = request.headers.get("Content-Type", "")
    if media_type_of(content_type) not in TYPES or FIELD.encode() not in await _start_of(request):
        return []
    form = read_form(content_type, await request.body())
    return form.values_of(FIELD) if form else []


def has_read_field(request: Request) -> bool:
    form = private.starlette_read_form(request)
    return bool(form and form.get(FIELD))


@contextlib.asynccontextmanager
async def described(request: Request) -> AsyncIterator[fingerprint.Request]:
    """Yields the request for the fingerprint. The files of an upload are open meanwhile."""
    body = await request.body()
    content_type = request.headers.get("Content-Type", "")
    form = None
    if media_type_of(content_type) == MULTIPART:
        with contextlib.suppress(Exception):  # the endpoint gets that error, if it reads the form
            form = await again(request, body).form()
    try:
        yield fingerprint.Request(
            method=request.method,
            path=path_of(request).decode(errors="surrogateescape").partition("?")[0],
            query=request.scope["query_string"],
            content_type=content_type,
            body=body,
            form=None if form is None else _parsed(form.multi_items()),
        )
    finally:
        if form is not None:
            await form.close()


async def admit(request: Request, admission: contextlib.AsyncExitStack, has_body: bool) -> None:
    """Waits for the turn of a request.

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
    """Reads a streamed response to its end."""
    headers: list[tuple[bytes, bytes]] = []

    async def keep(message: Message) -> None:
        headers.extend(message.get("headers", []))
        body.add([message.get("body", b"")])

    async def receive_nothing() -> Message:
        return await asyncio.Future()

    background, response.background = response.background, None
    await response({**scope, "extensions": {}}, receive_nothing, keep)
    whole = Response(bytes(body), response.status_code, background=background)
    whole.raw_headers = headers
    return whole


class StreamEnd(Response):
    """The last part of a streamed response. The client gets it after the commit."""

    message: Message | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self.message:
            await send(self.message)
        if self.background:
            await self.background()


async def send_stream(response: Response, request: Request) -> StreamEnd:
    """Sends a response inside of its transaction, because it can use dependencies."""
    end = StreamEnd(status_code=response.status_code, background=response.background)

    async def send(message: Message) -> None:
        if message["type"] == "http.response.body" and not message.get("more_body"):
            end.message = message
        else:
            await private.starlette_send(request)(message)

    response.background = None
    await response(request.scope, request.receive, send)
    return end


async def _start_of(request: Request) -> bytes:
    """Returns the beginning of the body. The endpoint can still read all of it, in its own way."""
    body = private.starlette_read_body(request)
    if body is not None:
        return body
    receive, start = request.receive, bytearray()
    messages: collections.deque[Message] = collections.deque()
    while len(start) < IN_MEMORY and (not messages or messages[-1].get("more_body")):
        messages.append(await receive())
        start += messages[-1].get("body", b"")

    async def receive_again() -> Message:
        return messages.popleft() if messages else await receive()

    private.starlette_set_receive(request, receive_again)
    return bytes(start)


def _parsed(items: list[tuple[str, Any]]) -> fingerprint.ParsedForm:
    texts = [(name, value) for name, value in items if not isinstance(value, UploadFile)]
    files = [
        (name, file.filename, file.content_type, file.file)
        for name, file in items
        if isinstance(file, UploadFile)
    ]
    return fingerprint.ParsedForm(texts, files)
