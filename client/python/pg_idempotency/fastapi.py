"""The header Idempotency-Key for FastAPI with SQLAlchemy."""
import asyncio
import collections
import contextlib
import inspect
import time
from urllib.parse import parse_qsl

from fastapi import Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.routing import APIRoute
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession
from sqlalchemy.orm import sessionmaker
from sqlalchemy.util import greenlet_spawn
from starlette.concurrency import run_in_threadpool
from starlette.datastructures import UploadFile
from starlette.exceptions import HTTPException

from pg_idempotency import threads
from pg_idempotency.exchange import SAFE_METHODS, STREAM_SECONDS, Exchange
from pg_idempotency.forms import FIELD, IN_MEMORY, LATE_FIELD, TYPES, key_of, parts_of
from pg_idempotency.sqlalchemy import SharedSessions, opened, share

# FastAPI ends dependencies that yield with these stacks, which differ between its versions.
STACKS = ('fastapi_astack', 'fastapi_inner_astack', 'fastapi_function_astack')


def idempotency(engine, principal, location=lambda request: None, transaction_without_key=True):
    """Returns a session maker and a route class. Routes of this class run each request that can write in one transaction.

    principal(request) returns the id of the user that the key belongs to. If it is None, the key has no effect. It can be asynchronous.
    location(request) returns the header Location for a 201, such as '/orders/{resource_id}', or None.
    transaction_without_key=False leaves requests without a key alone.
    """
    is_async = isinstance(engine, AsyncEngine)
    transaction = share(engine.sync_engine if is_async else engine, is_async)

    class Route(APIRoute):
        def get_route_handler(self):
            endpoint = super().get_route_handler()
            needs_threads = not is_async and not is_coroutine_function(self.endpoint)

            async def respond(request):
                async with contextlib.AsyncExitStack() as admission:
                    exchange = None if request.method in SAFE_METHODS else await exchange_of(request)
                    if needs_threads:
                        await admit(request, admission, has_body=self.body_field is not None)
                    if exchange is None:
                        return await endpoint(request)
                    if not exchange.is_keyed and not transaction_without_key:
                        return await run_without_transaction(endpoint, request, exchange)
                    return await exchange.respond(lambda: run_endpoint(endpoint, request, exchange, admission))

            async def exchange_of(request):
                exchange = FastAPIExchange(transaction, self.endpoint, f'{request.method} {self.path_format}', request.headers.get('Correlation-Id'))
                exchange.call = greenlet_spawn if is_async else threads.run_at_once
                exchange.call_to_begin = greenlet_spawn if is_async else threads.run_to_begin
                field = await field_of(request)
                exchange.is_form = bool(field)
                keys = [field] if field else request.headers.getlist('Idempotency-Key') or [''] * exchange.in_steps
                user_id = principal(request) if keys else None
                user_id = exchange.checked(await user_id if inspect.isawaitable(user_id) else user_id)
                if user_id is not None:
                    path = request.scope.get('raw_path', request.url.path.encode()).decode().partition('?')[0]
                    body = await request.body()
                    exchange.use_key(', '.join(keys), user_id, method=request.method, path=path, query=request.scope['query_string'],
                                     body=body, location=location(request), form=await form_of(request, body))
                elif any(keys):
                    exchange.warn('got an Idempotency-Key, which has no effect, because principal() returned None.')
                return exchange

            return respond

    if is_async:
        return sessionmaker(engine, class_=AsyncSession, expire_on_commit=False), Route
    return sessionmaker(engine), Route


class FastAPIExchange(Exchange):
    body_attribute = 'body'

    def step(self, name, function):
        return self.run_step(name, function) if asyncio._get_running_loop() else super().step(name, function)

    def part(self, **values):
        part = super().part(**values)
        if not asyncio._get_running_loop():  # a plain endpoint runs in a thread, where nothing can be awaited
            for name in 'call', 'call_to_begin', 'call_back', 'close', 'pause':
                setattr(part, name, getattr(Exchange, name).__get__(part))
        return part

    async def close(self, transaction):
        # A cancelled request gives its connection back, too.
        await asyncio.shield(asyncio.ensure_future(self.call(transaction.close)))

    def make_response(self, status):
        return Response(status_code=status)

    async def call_back(self, function):
        has_connection = self.is_running and not self.is_committing
        in_thread = threads.run_at_once if has_connection else run_in_threadpool
        result = function() if inspect.iscoroutinefunction(function) else await in_thread(function)
        return await result if inspect.isawaitable(result) else result

    async def pause(self, seconds):
        await asyncio.sleep(seconds)

    async def read(self, response, scope):
        """Reads a streamed response to its end."""
        headers, body, end = [], bytearray(), time.monotonic() + STREAM_SECONDS

        async def keep(message):
            headers.extend(message.get('headers', []))
            self.extend(body, message.get('body', b''), end)

        background, response.background = response.background, None
        await response({**scope, 'extensions': {}}, asyncio.Event().wait, keep)
        whole = Response(bytes(body), response.status_code, background=background)
        whole.raw_headers = headers
        return whole


class StreamEnd(Response):
    """The last part of a streamed response. The client gets it after the commit."""

    def __init__(self, message, status, background):
        super().__init__(status_code=status, background=background)
        self.message = message

    async def __call__(self, scope, receive, send):
        if self.message:
            await send(self.message)
        if self.background:
            await self.background()


async def send_stream(response, request):
    """Sends a response inside of its transaction, because it can use the dependencies of the endpoint."""
    last = None

    async def send(message):
        nonlocal last
        if message['type'] == 'http.response.body' and not message.get('more_body'):
            last = message
        else:
            await request._send(message)

    background, response.background = response.background, None
    await response(request.scope, request.receive, send)
    return StreamEnd(last, response.status_code, background)


async def run_without_transaction(endpoint, request, exchange):
    """A dependency that yields may commit when it ends, which can be after the response. The hooks wait for that."""
    request.idempotency = exchange
    stack = request.scope.get('fastapi_inner_astack') or request.scope.get('fastapi_astack')
    response = None

    async def run_hooks(kind, error, traceback):
        if error is None and response is not None and response.status_code < 400:
            await exchange.run_calls()

    async with contextlib.AsyncExitStack() as own_stack:
        (stack or own_stack).push_async_exit(run_hooks)
        response = await endpoint(request)
    warn_of_late_field(request, exchange)
    return response


async def run_endpoint(endpoint, request, exchange, admission):
    """Runs the endpoint. Dependencies that yield end before the transaction does."""
    attempt = again(request, exchange.body) if exchange.is_keyed else request
    attempt.idempotency = exchange
    opened.set(SharedSessions())
    try:
        async with contextlib.AsyncExitStack() as stack:
            request.scope.update(dict.fromkeys(STACKS, stack))
            response = await endpoint(attempt)
            warn_of_late_field(attempt, exchange)
            if hasattr(response, exchange.body_attribute):
                return response
            if exchange.is_keyed:
                return await exchange.read(response, request.scope)
            await admission.aclose()  # a long stream must not keep other requests out
            return await send_stream(response, request)
    except Exception as error:
        exchange.note(error, HTTPException, RequestValidationError)
        handler = handler_of(request.app.exception_handlers, error)
        if handler is None:
            raise
        if inspect.iscoroutinefunction(handler):
            return await handler(attempt, error)
        return await run_in_threadpool(handler, attempt, error)


def is_coroutine_function(endpoint):
    return any(inspect.iscoroutinefunction(function) for function in (endpoint, inspect.unwrap(endpoint), endpoint.__call__))


def media_type_of(request):
    return request.headers.get('Content-Type', '').partition(';')[0].strip().lower()


async def admit(request, admission, has_body):
    """Waits for the turn of a request. If FastAPI is going to read a body, that comes first, so that a slow client does not keep others out."""
    if not has_body or request._stream_consumed:
        await admission.enter_async_context(threads.admitted())
        return
    receive = request.receive

    async def receive_and_admit():
        message = await receive()
        if message['type'] == 'http.request' and not message.get('more_body'):
            request._receive = receive
            await admission.enter_async_context(threads.admitted())
        return message

    request._receive = receive_and_admit
    admission.callback(setattr, request, '_receive', receive)


async def start_of(request):
    """Returns the beginning of the body. The endpoint can still read all of it, in its own way."""
    if request._stream_consumed:
        return getattr(request, '_body', b'')
    receive, messages, start = request.receive, collections.deque(), bytearray()
    while len(start) < IN_MEMORY and (not messages or messages[-1].get('more_body')):
        messages.append(await receive())
        start += messages[-1].get('body', b'')

    async def receive_again():
        return messages.popleft() if messages else await receive()

    request._receive = receive_again
    return start


async def field_of(request):
    """Returns the key in a form, or None."""
    media_type = media_type_of(request)
    if media_type not in TYPES or FIELD.encode() not in await start_of(request):
        return None
    body = await request.body()
    if media_type == TYPES[0]:
        return key_of(value for name, value in parse_qsl(body.decode('latin-1'), keep_blank_values=True) if name == FIELD)
    try:
        form = await again(request, body).form()
    except Exception:  # the endpoint gets the same error, if it reads the form
        return None
    await form.close()
    return key_of(value for value in form.getlist(FIELD) if isinstance(value, str))


def warn_of_late_field(request, exchange):
    form = getattr(request, '_form', None)
    if not exchange.is_form and form and form.get(FIELD):
        exchange.warn(LATE_FIELD)


def again(request, body):
    """The same request, with its body from the beginning."""
    messages = [{'type': 'http.request', 'body': body, 'more_body': False}]

    async def receive():
        return messages.pop() if messages else await request.receive()

    return Request(request.scope, receive)


async def form_of(request, body):
    """Returns the parts of an upload for the fingerprint, because its bytes differ in each request. None for another body."""
    if not request.headers.get('Content-Type', '').startswith('multipart/form-data'):
        return None
    try:
        form = await again(request, body).form()
    except Exception:  # the endpoint gets the same error, if it reads the form
        return None
    texts = [(name, value) for name, value in form.multi_items() if not isinstance(value, UploadFile)]
    files = [(name, file.filename, file.content_type, file.file) for name, file in form.multi_items() if isinstance(file, UploadFile)]
    parts = await run_in_threadpool(parts_of, texts, files)
    await form.close()
    return parts


def handler_of(handlers, error):
    """The application's handler for an exception, as Starlette finds it. One for every exception does not count: that is a bug."""
    if isinstance(error, HTTPException) and error.status_code in handlers:
        return handlers[error.status_code]
    return next((handlers[kind] for kind in type(error).__mro__ if kind in handlers and kind is not Exception), None)
