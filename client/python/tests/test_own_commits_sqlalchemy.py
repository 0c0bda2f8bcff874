"""Own commits with the parts of SQLAlchemy, Flask and FastAPI."""

# flake8: noqa: F811
import concurrent.futures
import contextlib
import threading

import fastapi
import flask
import pytest
from database import effects, insert, new_key
from own_commits import UNKNOWN, code_of, is_spent_by, service  # noqa: F401
from services import PATIENCE, WITH_SQLALCHEMY, Response
from sqlalchemy import event, text
from sqlalchemy.util import await_only
from ways import driver_of

pytestmark = pytest.mark.usefixtures("own_database")


@pytest.fixture(params=WITH_SQLALCHEMY)
def kind(request):
    return request.param


def test_session_that_only_reads_does_not_mark(service):
    def work(context):
        with service.session() as session:
            session.execute(text("SELECT 1"))
            session.commit()

    assert not is_spent_by(service, work)


@pytest.mark.parametrize("kind", ["flask"])
def test_session_whose_snapshot_is_older_than_the_claim_marks(start, kind):
    service = start(kind, atomic=False, engine_options={"isolation_level": "REPEATABLE READ"})
    session = service.session()

    @service.app.before_request
    def authenticate():
        session.execute(text("TABLE effects"))

    def work(context):
        session.execute(text(insert("order")))
        session.commit()

    with session:
        assert (is_spent_by(service, work), effects()) == (True, ["order"])


def test_listener_for_after_commit_marks(service):
    emails = []

    def work(context):
        with service.session() as session:
            event.listen(session, "after_commit", lambda _: emails.append("sent"))
            session.commit()

    assert (is_spent_by(service, work), emails) == (True, ["sent"])


def test_engine_with_execution_options_marks(service):
    def work(context):
        with service.engine.execution_options(isolation_level="SERIALIZABLE").begin() as connection:
            connection.execute(text(insert("order")))

    assert is_spent_by(service, work)


@pytest.mark.parametrize("way", ["raw_connection", "connection"])
def test_write_with_the_driver_marks(service, way):
    def work(context):
        with contextlib.ExitStack() as stack:
            if way == "connection":
                pooled = stack.enter_context(service.engine.connect()).connection
            else:
                pooled = stack.enter_context(contextlib.closing(service.engine.raw_connection()))
            pooled.cursor().execute(insert("order"))
            pooled.commit()

    assert (is_spent_by(service, work), effects()) == (True, ["order"])


@pytest.mark.parametrize("kind", ["fastapi-async"])
def test_write_with_an_asynchronous_driver_marks(service):
    async def write():
        async with service.async_engine.connect() as connection:
            await (await driver_of(connection)).execute(insert("order"))

    assert (is_spent_by(service, lambda _: await_only(write())), effects()) == (True, ["order"])


@pytest.mark.parametrize("kind", ["fastapi-async"])
def test_plain_endpoint_can_mark_with_an_asynchronous_engine(service):
    @service.app.post(service.path + "/{name}", status_code=500)
    def endpoint(request: fastapi.Request):
        request.idempotency.mark_effect()

    key = new_key()
    assert (service.post(key).status, code_of(service.post(key))) == (500, UNKNOWN)


def test_timeout_of_the_pool_that_is_sent_as_a_200_is_not_stored(start, kind):
    options = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 0.01}
    service = start(kind, atomic=False, engine_options=options)

    @service.handle
    def handler(context):
        blocker = service.engine.connect() if service.runs == 1 else contextlib.nullcontext()
        with blocker, contextlib.suppress(Exception):
            context.write("order")
        return Response(200)

    key = new_key()
    assert ([service.post(key).is_replay for _ in range(2)], effects()) == ([False] * 2, ["order"])


@pytest.mark.parametrize("kind", ["flask"])
def test_write_that_flask_commits_after_the_view_is_not_repeated(service):
    @service.handle
    def handler(context):
        session = service.session()
        session.execute(text(insert("order")))
        flask.after_this_request(lambda response: session.commit() or response)
        return Response(303, {"Location": "/thanks"}, "")

    key = new_key()
    assert ([service.post(key).status for _ in range(2)], effects()) == ([303, 303], ["order"])


@pytest.mark.parametrize("kind", ["fastapi"])
def test_background_task_of_a_redirect_runs_once(service):
    emails = []

    @service.app.post(service.path + "/{name}")
    def endpoint(tasks: fastapi.BackgroundTasks):
        tasks.add_task(emails.append, "sent")
        return fastapi.responses.RedirectResponse("/thanks", 303)

    key = new_key()
    assert ([service.post(key).status for _ in range(2)], emails) == ([303, 303], ["sent"])
