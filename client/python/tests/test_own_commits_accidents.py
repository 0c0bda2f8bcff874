"""Own commits when a client, a connection or the database fails, and when a handler is slow."""

# flake8: noqa: F811
import asyncio
import concurrent.futures
import contextlib
import contextvars
import os
import re
import threading
import time

import django.db
import pytest
from conftest import ROOT, run
from database import effects, insert, new_key, sql, stored_keys
from own_commits import UNKNOWN, Pause, age_keys, code_of, configured, is_spent_by, wait_until
from own_commits import service  # noqa: F401
from proxy import Fate
from services import PATIENCE, Response
from test_hang_ups import ASGI, Visit, assert_one_charge_and_a_replay
from ways import transaction_of

from pg_idempotency._base.failure import sqlstate_of
from pg_idempotency._exchange import exchange
from pg_idempotency._own_commits import exchange as own_commits
from pg_idempotency._own_commits.connections import Connections
from pg_idempotency._store.store import Store

WITH_THREADS = ["django", "flask", "fastapi"]
STATES = "SELECT CAST(state AS text) FROM idempotency_keys"


@pytest.fixture(autouse=True)
def database(own_database, monkeypatch):
    monkeypatch.setattr(own_commits, "CLOSE_SECONDS", 0.05)


@pytest.fixture
def several_processes(monkeypatch):
    """A concurrent retry does not wait for its turn here, but asks the server."""
    monkeypatch.setattr(exchange._turns, "try_turn", lambda identity: True)
    monkeypatch.setattr(exchange._turns, "end_turn", lambda identity: None)


def warm_up(service):
    """The server adds the principal, and the package finds the functions."""
    service.post(key="invalid key \x7f")
    sql("INSERT INTO principals VALUES (idempotency_key('user', 'someone')) ON CONFLICT DO NOTHING")


def in_thread(function):
    """Returns the future of a thread that belongs to the handler."""

    def work():
        try:
            return function()
        finally:
            django.db.connections.close_all()

    executor = concurrent.futures.ThreadPoolExecutor(1)
    future = executor.submit(contextvars.copy_context().run, work)
    executor.shutdown(wait=False)
    return future


@pytest.mark.parametrize("kind", ASGI)
@pytest.mark.parametrize("cancels", [False, True], ids=["server tells", "server cancels"])
def test_handler_runs_to_its_end_after_a_hang_up(service, cancels):
    visit = Visit(service)
    service.handle(visit.pay)

    async def scenario(app):
        task = await visit.begin(app)
        visit.has_left.set()
        if cancels:
            task.cancel()
        await visit.finish(task)

    visit.run(scenario)
    assert_one_charge_and_a_replay(visit)


@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
def test_timeout_that_cancels_a_handler_after_a_write_repeats_nothing(service):
    visit = Visit(service)
    service.handle(visit.pay)

    async def scenario(app):
        task = await visit.begin(app)
        task.cancel()
        await visit.finish(task)

    visit.run(scenario)
    assert code_of(visit.retry()) == UNKNOWN
    assert (visit.charges, effects()[0]) == (1, "order 1")


@pytest.mark.parametrize("kind", WITH_THREADS)
@pytest.mark.parametrize("status", [202, 400, 401])
def test_work_after_the_response_is_not_refused(service, status):
    goes_on, late = threading.Event(), []

    @service.handle
    def handler(context):
        late.append(in_thread(lambda: goes_on.wait(PATIENCE) and context.write("export")))
        return Response(status)

    assert service.post().status == status
    goes_on.set()
    assert (late[0].exception(PATIENCE), effects()) == (None, ["export"])


@pytest.mark.parametrize("kind", WITH_THREADS)
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_parallel_transactions_of_a_handler_commit(service, level):
    both_have_written = threading.Barrier(2)

    def write(name):
        with transaction_of(service) as execute:
            execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
            execute(insert(name))
            both_have_written.wait(PATIENCE)

    def work(context):
        for future in [in_thread(lambda name=name: write(name)) for name in "ab"]:
            future.result()

    assert (is_spent_by(service, work), effects()) == (True, ["a", "b"])


def test_slow_handler_commits_nothing_after_a_takeover(service, several_processes):
    pause, key, errors = Pause(), new_key(), []

    @service.handle
    def handler(context):
        name = f"run {service.runs}"
        pause()
        for effect in context.mark_effect, lambda: context.write(name):
            try:
                effect()
            except Exception as error:
                errors.append(sqlstate_of(error))
        return Response(500 if errors else 201)

    with pause.during(lambda: service.post(key)):
        age_keys()
        assert service.post(key).status == 201
    assert (errors, effects()) == (["IK008", "IK008"], ["run 2"])
    assert service.post(key).is_replay


def test_nobody_takes_over_after_a_write(service, several_processes):
    pause, key = Pause(), new_key()
    service.handle(lambda context: context.write("order") or pause())
    with pause.during(lambda: service.post(key)) as first:
        age_keys()
        assert code_of(service.post(key)) == UNKNOWN
    assert (first[0].status, effects()) == (201, ["order"])


def test_retry_in_another_process_waits_for_the_response(proxy, service, several_processes):
    pause, key = Pause(), new_key()
    service.handle(lambda context: context.write("order") or pause())
    with concurrent.futures.ThreadPoolExecutor() as clients:
        with pause.during(lambda: service.post(key)):
            proxy.watch()
            retry = clients.submit(service.post, key)
            wait_until(lambda: sum(key.encode() in data for data in proxy.sent[:]) >= 2)
    assert (retry.result().is_replay, effects()) == (True, ["order"])


def test_claim_outlives_a_short_ttl(start, kind, several_processes, monkeypatch):
    monkeypatch.setattr("pg_idempotency.django._stores", {})
    pause, key = Pause(), new_key()
    with configured("wait_timeout", "50 ms"):
        service = start(kind, atomic=False, routes={"/**": {"ttl": "10 ms"}})
        service.handle(lambda context: context.write("order") or pause())
        with pause.during(lambda: service.post(key)):
            assert code_of(service.post(key)) == (409, "request_in_progress")
    assert effects() == ["order"]


@pytest.mark.parametrize("fate", [Fate.LOSE_REQUEST, Fate.LOSE_REPLY])
@pytest.mark.parametrize("word", ['"attempt"', '"status"'], ids=["claim", "close"])
def test_lost_call_is_repeated(proxy, service, word, fate, monkeypatch):
    monkeypatch.setattr(own_commits, "CLOSE_SECONDS", PATIENCE)

    @service.handle
    def handler(context):
        context.write("order")
        context.on_commit(lambda: sql(insert("hook")))
        return Response(201, text='{"b":1,"a":2}')

    warm_up(service)
    key = new_key()
    proxy.once(word, fate)
    first, retry = service.post(key), service.post(key)
    assert (proxy.has_cut, first.status, first.is_replay) == (True, 201, False)
    assert (retry.is_replay, retry.text, effects()) == (True, first.text, ["hook", "order"])


def test_claim_whose_handler_never_ran_is_given_back(proxy, service, kind):
    service.handle(lambda context: context.write("order"))
    warm_up(service)
    key = new_key()
    last_word = "COMMIT;" if kind == "fastapi-async" else key  # of the claim
    proxy.once(last_word, Fate.LOSE_REPLY, then_down=True)
    assert (service.post(key).status, service.runs) == (503, 0)
    wait_until(stored_keys)
    proxy.come_back()
    assert (service.post(key).status, effects()) == (201, ["order"])


def test_retry_succeeds_after_an_outage_before_the_first_write(proxy, service):
    @service.handle
    def handler(context):
        if service.runs == 1:
            proxy.go_down()
        context.write("order")

    key = new_key()
    assert service.post(key).status == 500
    proxy.come_back()
    assert (service.post(key).status, effects()) == (201, ["order"])


def test_response_is_stored_when_the_database_is_back(proxy, service):
    hook = threading.Event()

    @service.handle
    def handler(context):
        context.write("order")
        context.on_commit(hook.set)
        proxy.go_down()

    key = new_key()
    assert (service.post(key).status, hook.is_set()) == (201, False)
    waited_for = [one for one in threading.enumerate() if one.name == "pg_idempotency"]
    assert not any(thread.daemon for thread in waited_for)
    proxy.come_back()
    assert hook.wait(PATIENCE)
    assert (service.post(key).is_replay, effects()) == (True, ["order"])


@pytest.mark.parametrize("kind", ["fastapi", "fastapi-async"])
def test_shutdown_waits_for_the_close(proxy, service):
    service.handle(lambda context: context.write("order") or proxy.go_down())
    states = []
    service.app.router.on_shutdown.append(lambda: states.extend(sql(STATES)))
    assert service.post().status == 201

    async def shut_down():
        messages = [{"type": "lifespan.shutdown"}, {"type": "lifespan.startup"}]

        async def receive():
            if len(messages) == 1:
                asyncio.get_running_loop().call_soon(proxy.come_back)
            return messages.pop()

        await service.app({"type": "lifespan"}, receive, lambda message: asyncio.sleep(0))

    service.wait_for(shut_down())
    assert states == ["completed"]


@pytest.fixture
def pgbouncer(monkeypatch):
    script, folder = ROOT / "tests/support/pgbouncer.sh", f"{os.environ['PGHOST']}/../bouncer"
    folder = os.path.normpath(folder)
    run(script, "start", folder, f"host={os.environ['PGHOST']}")
    with contextlib.ExitStack() as stack:
        stack.callback(run, script, "stop", folder)
        django.db.connections.close_all()
        monkeypatch.setenv("PGHOST", folder)
        monkeypatch.setenv("PGPORT", "6432")
        yield


@pytest.mark.parametrize("kind", WITH_THREADS)
def test_mark_works_behind_pgbouncer(pgbouncer, service):
    assert is_spent_by(service, lambda context: context.write("order"))
    assert effects() == ["order"]


@pytest.mark.parametrize("kind", ["fastapi-async"])
def test_asyncpg_sends_our_statements_only_in_transactions(proxy, service):
    """asyncpg prepares a statement in its own round trip,
    after which a pooler can switch sessions.
    """
    service.handle(lambda context: context.mark_effect())
    assert service.post().status == 201
    is_in_transaction, calls = False, []
    for message in proxy.sent:
        if message.startswith(b"Q"):
            is_in_transaction = b"BEGIN" in message
        elif re.search(rb"idempotency_(open|mark|close)\(", message):
            calls.append(is_in_transaction)
    assert calls == [True, True, True]


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_late_write_between_the_close_and_its_reply_commits(service, monkeypatch):
    is_closed, has_failed, late = threading.Event(), threading.Event(), []
    close = Store.close

    def close_slowly(*arguments):
        reply = close(*arguments)
        is_closed.set()
        assert has_failed.wait(PATIENCE)
        return reply

    @service.handle
    def handler(context):
        late.append(in_thread(lambda: is_closed.wait(PATIENCE) and context.write("late")))
        late[0].add_done_callback(lambda _: has_failed.set())

    monkeypatch.setattr(Store, "close", close_slowly)
    monkeypatch.setattr(Connections, "pause", lambda *_: has_failed.set() or time.sleep(0))
    assert service.post().status == 201
    late[0].result(PATIENCE)
    assert effects() == ["late"]
