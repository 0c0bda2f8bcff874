"""A client that hangs up on ASGI, and a timeout that responds for a handler."""

import asyncio
import contextlib
import contextvars
import importlib.metadata
import threading

import pytest
from database import effects, insert, new_key, stored_keys
from django.core.handlers.asgi import ASGIHandler
from django.http import HttpResponse
from django.test import override_settings
from django.utils.decorators import async_only_middleware
from fastapi import Request, responses
from services import PATIENCE, Response
from sqlalchemy import text
from sqlalchemy.util import await_only

from pg_idempotency._base.failure import Doomed
from pg_idempotency._transaction.scheduler import running_task

ASGI = ["django", "fastapi", "fastapi-async"]
DISCONNECT = {"type": "http.disconnect"}
TIMEOUT = "test.timeout"  # in the scope: a function that waits until the time is over
ANYIO_VERSION = tuple(map(int, importlib.metadata.version("anyio").split(".")[:2]))


class Visit:
    """One keyed request, as a server runs it. Its handler stops at the bank until we let it go."""

    def __init__(self, service):
        self.service, self.key = service, new_key()
        self.at_bank, self.bank_replies = threading.Event(), threading.Event()
        self.handler_ended = threading.Event()
        self.charges, self.errors, self.statuses = 0, [], []

    def pay(self, context):
        try:
            context.write(f"order {self.service.runs}")
            self.charge()
            context.write(f"payment {self.service.runs}")
        except Exception as error:
            self.errors.append(error)
            raise
        finally:
            self.handler_ended.set()

    def charge(self):
        self.charges += 1
        self.at_bank.set()
        if running_task() is None:
            self.bank_replies.wait(PATIENCE)
        else:
            await_only(happened(self.bank_replies))

    def run(self, scenario):
        async def main():
            self.has_left, self.has_response = asyncio.Event(), asyncio.Event()
            self.time_is_over = asyncio.Event()
            app = self.service.app if hasattr(self.service, "app") else ASGIHandler()
            try:
                await asyncio.wait_for(scenario(app), PATIENCE)
            finally:
                self.bank_replies.set()

        getattr(self.service, "wait_for", run_as_a_server)(main())

    async def begin(self, app):
        """Returns the task of the server when the handler is at the bank."""
        messages = [{"type": "http.request", "body": b"{}"}]
        headers = {"idempotency-key": self.key, "content-length": "2", "host": "shop.test"}
        scope = {
            "type": "http",
            "method": "POST",
            "path": f"{self.service.path}/a",
            "query_string": b"",
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
            TIMEOUT: self.time_is_over.wait,
        }

        async def receive():
            if messages:
                return messages.pop()
            await self.has_left.wait()
            return DISCONNECT

        async def send(message):
            if "status" in message:
                self.statuses.append(message["status"])
                self.has_response.set()

        task = asyncio.ensure_future(app(scope, receive, send))
        await happened(self.at_bank)
        return task

    async def finish(self, task):
        await settle()
        self.bank_replies.set()
        await asyncio.wait([task])
        await happened(self.handler_ended)
        await asyncio.gather(*other_tasks_of_the_package())

    def retry(self):
        return self.service.post(self.key)


def run_as_a_server(coroutine):
    """Starts from an empty context, because Django's test client has used the one of this thread.

    In asgiref 3.8, all tasks would share the state that async_to_sync has left there. Django would
    then send response.close() to the executor of the cancelled view, which never runs it.
    """
    contextvars.Context().run(asyncio.run, coroutine)


async def happened(event):
    assert await asyncio.get_running_loop().run_in_executor(None, event.wait, PATIENCE)


async def settle():
    """Lets a cancellation pass through all tasks that wait for each other."""
    for _ in range(100):
        await asyncio.sleep(0)


def other_tasks_of_the_package():
    return [task for task in asyncio.all_tasks() if task.get_name() == "pg_idempotency"]


@pytest.fixture
def visit(service):
    return Visit(service)


def assert_one_charge_and_a_replay(visit):
    assert visit.retry().is_replay
    assert (visit.charges, effects()) == (1, ["order 1", "payment 1"])


def assert_only_the_retry_commits(visit):
    assert (effects(), stored_keys()) == ([], 0)
    assert visit.retry().status == 201
    assert effects() == ["order 2", "payment 2"]


@pytest.mark.parametrize("kind", ASGI)
@pytest.mark.parametrize("cancels", [False, True], ids=["server tells", "server cancels"])
def test_handler_commits_after_a_hang_up(visit, cancels):
    visit.service.handle(visit.pay)

    async def scenario(app):
        task = await visit.begin(app)
        visit.has_left.set()
        if cancels:
            task.cancel()
        await visit.finish(task)

    visit.run(scenario)
    assert_one_charge_and_a_replay(visit)


class CancelAtHangUp:
    """A middleware that does what Django does. It keeps the message to itself."""

    def __init__(self, app):
        self.app = app

    async def __call__(self, scope, receive, send):
        messages = asyncio.Queue()
        task = asyncio.ensure_future(self.app(scope, messages.get, send))

        async def listen():
            while (message := await receive()) != DISCONNECT:
                messages.put_nowait(message)
            task.cancel()

        listener = asyncio.ensure_future(listen())
        await asyncio.wait([task])
        listener.cancel()


@pytest.mark.parametrize("kind", ASGI[1:])
def test_middleware_cannot_cancel_the_handler_at_a_hang_up(visit):
    visit.service.app.add_middleware(CancelAtHangUp)
    visit.service.handle(visit.pay)

    async def scenario(app):
        task = await visit.begin(app)
        visit.has_left.set()
        await visit.finish(task)

    visit.run(scenario)
    assert_one_charge_and_a_replay(visit)


@pytest.mark.parametrize("kind", ["fastapi-async"])
def test_handler_without_a_key_learns_of_a_hang_up(service):
    @service.app.post("/")
    async def endpoint(request: Request):
        await request.body()
        return await request.receive()

    messages, sent = [DISCONNECT, {"type": "http.request", "body": b"a=1"}], []
    headers = [(b"content-type", b"application/x-www-form-urlencoded")]
    scope = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "headers": headers}

    async def receive():
        return messages.pop()

    async def send(message):
        sent.append(message)

    service.wait_for(service.app(scope, receive, send))
    assert b"http.disconnect" in sent[1]["body"]


async def with_timeout(scope, work, late_response):
    """A timeout with an event in place of a clock.

    It does not wait for the work that it cancels.
    """
    task = asyncio.ensure_future(work)
    timer = asyncio.ensure_future(scope.get(TIMEOUT, asyncio.Event().wait)())
    await asyncio.wait([task, timer], return_when=asyncio.FIRST_COMPLETED)
    timer.cancel()
    if task.done():
        return task.result()
    task.cancel()
    return late_response


@async_only_middleware
def django_timeout(get_response):
    async def middleware(request):
        scope = getattr(request, "scope", {})
        return await with_timeout(scope, get_response(request), HttpResponse(status=503))

    return middleware


def add_fastapi_timeout(app, status):
    """call_next runs the endpoint in a task of its own, which a timeout does not cancel."""

    @app.middleware("http")
    async def timeout(request, call_next):
        late_response = responses.Response(status_code=status)
        return await with_timeout(request.scope, call_next(request), late_response)


@pytest.fixture
def timeout_middleware(service, kind):
    if kind != "django":
        add_fastapi_timeout(service.app, 503)
    with override_settings(MIDDLEWARE=[f"{__name__}.django_timeout", "services.Middleware"]):
        yield


def let_the_time_run_out(visit):
    async def scenario(app):
        task = await visit.begin(app)
        visit.time_is_over.set()
        await visit.has_response.wait()
        await visit.finish(task)

    visit.run(scenario)


@pytest.mark.parametrize("kind", ASGI)
def test_handler_commits_nothing_after_the_503_of_a_middleware(visit, timeout_middleware):
    visit.service.handle(visit.pay)
    let_the_time_run_out(visit)
    assert (visit.statuses, [type(error) for error in visit.errors]) == ([503], [Doomed])
    assert_only_the_retry_commits(visit)


@pytest.mark.parametrize("kind", ASGI)
def test_handler_without_a_later_statement_commits_nothing_either(visit, timeout_middleware):
    @visit.service.handle
    def handler(context):
        context.write("order")
        visit.charge()
        visit.handler_ended.set()

    let_the_time_run_out(visit)
    assert (visit.statuses, effects(), stored_keys()) == ([503], [], 0)


@pytest.mark.parametrize("kind", ASGI)
def test_no_step_begins_after_a_timeout(visit, timeout_middleware):
    @visit.service.handle_in_steps
    def handler(context):
        context.step("reserve", lambda: context.write("order"))
        visit.charge()
        try:
            context.step("finish", lambda: context.write("payment"))
        finally:
            visit.handler_ended.set()

    let_the_time_run_out(visit)
    assert effects() == ["order"]
    assert (visit.retry().status, effects()) == (201, ["order", "payment"])


@pytest.mark.parametrize("kind", ASGI[1:])
def test_handler_commits_behind_a_middleware_that_accepts_it_early(visit):
    add_fastapi_timeout(visit.service.app, 202)
    visit.service.handle(visit.pay)
    let_the_time_run_out(visit)
    assert visit.statuses == [202]
    assert_one_charge_and_a_replay(visit)


@pytest.mark.parametrize("kind", ASGI)
def test_handler_commits_nothing_after_a_timeout_around_the_application(visit, kind):
    """The thread of a plain endpoint cannot be cancelled, so it goes on.

    From AnyIO 4.17 on, the cancelled request waits for that thread.
    """
    visit.service.handle(visit.pay)
    ends_before_handler = kind == "fastapi-async" or (kind == "fastapi" and ANYIO_VERSION < (4, 17))

    async def scenario(app):
        task = await visit.begin(app)
        task.cancel()
        if ends_before_handler:
            await asyncio.wait([task])
        await visit.finish(task)

    visit.run(scenario)
    assert_only_the_retry_commits(visit)


@pytest.mark.parametrize("kind", ["fastapi-async"])
@pytest.mark.parametrize("has_connection", [True, False], ids=["old connection", "new one"])
@pytest.mark.parametrize("by_driver", [False, True], ids=["SQLAlchemy", "driver"])
def test_task_of_a_cancelled_handler_gets_no_connection_of_its_own(
    visit, has_connection, by_driver
):
    tasks = []

    async def pay():
        async with contextlib.AsyncExitStack() as stack:
            connect = visit.service.async_engine.connect
            old = await stack.enter_async_context(connect()) if has_connection else None
            visit.at_bank.set()
            await happened(visit.bank_replies)
            connection = old or await stack.enter_async_context(connect())
            if by_driver:
                pooled = await connection.get_raw_connection()
                await pooled.driver_connection.execute(insert("payment"))
            await connection.execute(text(insert("payment")))
            await connection.commit()

    @visit.service.app.post(visit.service.path + "/a")
    async def endpoint():
        tasks.append(asyncio.ensure_future(pay()))
        await asyncio.shield(tasks[0])

    async def scenario(app):
        task = await visit.begin(app)
        task.cancel()
        await asyncio.wait([task])
        visit.bank_replies.set()
        with pytest.raises(Exception, match="timeout"):
            await tasks[0]

    visit.run(scenario)
    assert effects() == []


@pytest.mark.parametrize("kind", ["fastapi-async"])
@pytest.mark.parametrize("status", [201, 503])
def test_work_after_the_own_response_of_a_handler_commits(service, status):
    tasks, has_response = [], threading.Event()

    async def audit():
        await happened(has_response)
        async with service.async_engine.begin() as connection:
            await connection.execute(text(insert("audit")))

    @service.handle
    def handler(context):
        tasks.append(asyncio.ensure_future(audit()))
        return Response(status)

    assert service.post().status == status
    has_response.set()
    service.wait_for(asyncio.wait(tasks))
    assert effects() == ["audit"]
