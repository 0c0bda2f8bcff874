"""Background tasks of FastAPI, and when dependencies that yield end."""

import inspect

import fastapi
import pytest
from database import effects, insert, new_key
from fastapi import BackgroundTasks, Depends, Request, Response, UploadFile
from fastapi.responses import StreamingResponse
from services import parts_of
from sqlalchemy import text
from sqlalchemy.util import greenlet_spawn
from starlette.background import BackgroundTask

HAS_SCOPES = "scope" in inspect.signature(Depends).parameters  # since FastAPI 0.121
# These versions end the dependencies and close the uploads before the response, and so before the
# tasks. That is the same without our package.
ENDS_EARLY = (0, 106) <= tuple(map(int, fastapi.__version__.split(".")[:2])) < (0, 118)


@pytest.fixture(params=["fastapi", "fastapi-async"])
def kind(request):
    return request.param


@pytest.fixture
def service(start, kind):
    return start(kind, atomic=False)


def committing_session(service):
    """A dependency that commits at its end, unless it gets an exception."""

    def plain():
        with service.Session.begin() as session:
            yield session

    async def asynchronous():
        async with service.Session.begin() as session:
            yield session

    return Depends(asynchronous if hasattr(service, "async_engine") else plain)


async def write(session, name):
    await greenlet_spawn(getattr(session, "sync_session", session).execute, text(insert(name)))


async def commit(session):
    await greenlet_spawn(getattr(session, "sync_session", session).commit)


async def write_in_task(session, name):
    """If the dependency has already ended, a task has to commit for itself."""
    await write(session, name)
    if ENDS_EARLY:
        await commit(session)


def fail():
    raise ZeroDivisionError


def post(service, key):
    """Returns the status, or None if the application has raised after its response."""
    try:
        return service.post(key).status
    except ZeroDivisionError:
        return None


def route(service, **options):
    return service.app.post(service.path + "/a", status_code=201, **options)


@pytest.fixture
def key(keyed):
    return new_key() if keyed else None


def test_task_writes_in_the_session_of_its_request(service, key):
    @route(service)
    async def endpoint(tasks: BackgroundTasks, session=committing_session(service)):
        await write(session, "order")
        tasks.add_task(write_in_task, session, "receipt")

    assert (post(service, key), effects()) == (201, ["order", "receipt"])
    if key:
        assert (service.post(key).is_replay, effects()) == (True, ["order", "receipt"])


def test_retry_gets_the_success_that_was_sent_before_a_task_failed(service):
    @route(service)
    async def endpoint(tasks: BackgroundTasks, session=committing_session(service)):
        await write(session, "order")
        tasks.add_task(fail)

    key = new_key()
    assert (post(service, key), service.post(key).is_replay) == (None, True)
    assert effects() == (["order"] if ENDS_EARLY else [])


def test_dependencies_end_in_the_same_order_as_without_a_key(service):
    seen = []

    def ending(name, **options):
        async def dependency():
            yield
            seen.append(name)

        return Depends(dependency, **options)

    early = [ending("function", scope="function")] if HAS_SCOPES else []

    @route(service, dependencies=[*early, ending("request")])
    def endpoint(tasks: BackgroundTasks):
        def lines():
            seen.append("stream")
            yield "line"

        tasks.add_task(seen.append, "task")
        return StreamingResponse(lines())

    service.post(None)
    without_key, seen[:] = seen[:], []
    service.post()
    assert seen == without_key


def test_task_can_read_an_upload(service, key):
    seen = []

    @route(service)
    def endpoint(file: UploadFile, tasks: BackgroundTasks):
        tasks.add_task(lambda: seen.append("closed" if file.file.closed else file.file.read()))

    head = b'--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
    headers = {"Content-Type": "multipart/form-data; boundary=b"}
    headers.update({"Idempotency-Key": key} if key else {})
    parts = parts_of(head + b"rows\r\n--b--\r\n")
    service.wait_for(service.call("POST", service.path + "/a", headers, parts))
    assert seen == ["closed" if ENDS_EARLY else b"rows"]


def test_hook_waits_for_the_commit_after_the_tasks(service, key):
    seen = []

    @route(service)
    async def endpoint(
        request: Request, tasks: BackgroundTasks, session=committing_session(service)
    ):
        await write(session, "order")
        request.idempotency.on_commit(lambda: seen.append(effects()))
        tasks.add_task(request.idempotency.on_commit, lambda: seen.append("hook of the task"))

    post(service, key)
    assert seen == [["order"], "hook of the task"]


def test_failed_task_rolls_the_dependency_back_and_runs_no_hook(service, key):
    seen = []

    @route(service)
    async def endpoint(
        request: Request, tasks: BackgroundTasks, session=committing_session(service)
    ):
        await write(session, "order")
        request.idempotency.on_commit(lambda: seen.append("hook"))
        tasks.add_task(fail)

    post(service, key)
    assert (effects(), seen) == ((["order"], ["hook"]) if ENDS_EARLY else ([], []))
    assert service.engine.pool.checkedout() == 0


def test_broken_stream_rolls_the_dependency_back(service, key):
    @route(service)
    async def endpoint(session=committing_session(service)):
        async def lines():
            yield "line"
            fail()

        await write(session, "order")
        return StreamingResponse(lines())

    with pytest.raises(Exception):
        service.post(key)
    assert effects() == (["order"] if ENDS_EARLY else [])
    assert service.engine.pool.checkedout() == 0


@pytest.mark.parametrize("writer", ["endpoint", "task"])
def test_retry_of_an_error_does_not_repeat_what_commits_after_the_tasks(service, writer):
    seen = []

    @route(service)
    async def endpoint(
        request: Request, tasks: BackgroundTasks, session=committing_session(service)
    ):
        tasks.add_task(seen.append, "task")
        request.idempotency.on_commit(lambda: seen.append("hook"))
        if writer == "task":
            tasks.add_task(write_in_task, session, "order")
        else:
            await write(session, "order")
        return Response(status_code=502)

    key = new_key()
    assert [post(service, key), post(service, key)] == [502, 409]
    assert (effects(), seen) == (["order"], ["task"])


def test_retry_does_not_repeat_what_a_task_of_an_exception_handler_writes(service):
    async def report():
        session = service.Session()
        await write(session, "report")
        await commit(session)

    @service.app.exception_handler(ZeroDivisionError)
    async def handle(request, error):
        return Response(status_code=502, background=BackgroundTask(report))

    route(service)(fail)
    key = new_key()
    assert [post(service, key), post(service, key)] == [502, 409]
    assert effects() == ["report"]


def test_error_page_with_a_task_is_stored_if_a_write_is_still_to_commit(service):
    @route(service)
    async def endpoint(tasks: BackgroundTasks, session=committing_session(service)):
        await write(session, "failed login")
        tasks.add_task(lambda: None)
        return Response("No", 403, media_type="text/html")

    key = new_key()
    assert [service.post(key).is_replay for _ in range(2)] == [False, True]


def test_retry_of_an_error_runs_if_nothing_has_written(service):
    @route(service)
    async def endpoint(tasks: BackgroundTasks, session=committing_session(service)):
        tasks.add_task(lambda: None)
        return Response(status_code=502)

    key = new_key()
    assert [post(service, key), post(service, key)] == [502, 502]


def test_in_one_transaction_dependencies_end_and_commit_before_the_tasks(start, kind):
    service, seen = start(kind), []

    @route(service)
    async def endpoint(tasks: BackgroundTasks, session=committing_session(service)):
        await write(session, "order")
        tasks.add_task(lambda: seen.append((session.in_transaction(), effects())))

    service.post()
    assert seen == [(False, ["order"])]
