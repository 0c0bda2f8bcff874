"""Outer code commits the handler's writes only after the response.

The conformance feature outer_commit has the usual case. These are the ways of our frameworks.
"""

import contextlib
import gc
import threading
import weakref
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from database import effects, fail_with, insert, new_key, sql, stored_keys
from django.db import DatabaseError, connection, transaction
from own_commits import PAGE, UNKNOWN, age_keys, code_of, wait_until
from services import PATIENCE, WITH_SQLALCHEMY, Response
from sqlalchemy import Column, Text, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, declarative_base
from sqlalchemy.util import greenlet_spawn

from pg_idempotency._own_commits import outer_commit

Start = Callable[..., Any]
FAIL_AT_COMMIT = "INSERT INTO doomed DEFAULT VALUES"


class Effect(declarative_base()):  # type: ignore[misc]
    __tablename__ = "effects"
    name = Column(Text, primary_key=True)


@pytest.fixture(scope="module", autouse=True)
def functions(own_database: None) -> None:
    sql(f"CREATE FUNCTION place_order() RETURNS void AS $$ {insert('order')} $$ LANGUAGE sql")
    sql("""CREATE TABLE doomed ();
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
          AS 'BEGIN RAISE serialization_failure; END';
        CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON doomed INITIALLY DEFERRED
          FOR EACH ROW EXECUTE FUNCTION fail()""")


def is_stored() -> bool:
    return bool(sql("SELECT 1 FROM idempotency_keys WHERE state = 'completed'"))


@contextlib.contextmanager
def transaction_of_middleware(way: str, commits: bool = True) -> Iterator[None]:
    if way == "atomic":
        with transaction.atomic():
            yield
            transaction.set_rollback(not commits)
        return
    connection.cursor().execute("BEGIN") if way == "BEGIN" else connection.set_autocommit(False)
    try:
        yield
        if commits:
            connection.cursor().execute("COMMIT") if way == "BEGIN" else connection.commit()
    finally:
        connection.close()


@pytest.mark.parametrize("statement", [insert("order"), "SELECT place_order()"])
@pytest.mark.parametrize("way", ["atomic", "BEGIN", "set_autocommit"])
def test_django_stores_a_success_after_the_commit(start: Start, way: str, statement: str) -> None:
    service, key, seen = start("django", atomic=False), new_key(), []

    @service.handle
    def handler(context: Any) -> None:
        context.execute(statement)
        context.on_commit(lambda: seen.append(effects()))

    with transaction_of_middleware(way):
        assert (service.post(key).status, is_stored(), seen) == (201, False, [])
    assert (is_stored(), seen) == (True, [["order"]])
    assert (service.post(key).is_replay, effects()) == (True, ["order"])


@pytest.mark.parametrize("way", ["atomic", "set_autocommit"])
def test_retry_runs_after_a_rollback_in_django(start: Start, way: str) -> None:
    service, key, hooks = start("django", atomic=False), new_key(), []

    @service.handle
    def handler(context: Any) -> None:
        context.write("order")
        context.on_commit(lambda: hooks.append(1))

    for commits in False, True:
        with transaction_of_middleware(way, commits):
            assert service.post(key).status == 201
    assert (service.runs, effects(), hooks) == (2, ["order"], [1])


@pytest.mark.parametrize("accident", [FAIL_AT_COMMIT, fail_with("division_by_zero")])
def test_retry_runs_after_a_commit_that_failed_in_django(start: Start, accident: str) -> None:
    service, key = start("django", atomic=False), new_key()
    service.handle(lambda context: context.write("order"))
    with contextlib.suppress(DatabaseError), transaction.atomic():
        service.post(key)
        with contextlib.suppress(DatabaseError):
            service.execute(accident)
    assert (service.post(key).is_replay, effects()) == (False, ["order"])


def test_hook_can_write_after_the_block_of_a_middleware(start: Start) -> None:
    service = start("django", atomic=False)

    @service.handle
    def handler(context: Any) -> None:
        context.write("order")
        context.on_commit(lambda: context.write("receipt"))

    with transaction.atomic():
        service.post()
    assert effects() == ["order", "receipt"]


def test_error_keeps_its_write_in_the_block_of_a_middleware(start: Start) -> None:
    service = start("django", atomic=False)
    service.handle(lambda context: context.write("failed login") or Response(401))
    with transaction.atomic():
        assert service.post().status == 401
    assert effects() == ["failed login"]


def test_write_that_is_committed_after_a_failure_is_not_repeated(start: Start) -> None:
    service, key = start("django", atomic=False), new_key()
    service.handle(lambda context: context.write("order") or 1 / 0)
    with transaction.atomic():
        assert service.post(key).status == 500
    assert (code_of(service.post(key)), effects()) == (UNKNOWN, ["order"])


def test_commit_on_the_driver_is_not_taken_for_a_rollback(start: Start) -> None:
    service, key = start("django", atomic=False), new_key()
    service.handle(lambda context: context.write("order"))
    with transaction_of_middleware("set_autocommit", commits=False):
        service.post(key)
        connection.connection.commit()
    assert (code_of(service.post(key)), effects()) == (UNKNOWN, ["order"])


def test_success_after_an_open_read_in_django_is_stored_at_once(start: Start) -> None:
    service = start("django", atomic=False)
    service.handle(lambda context: context.execute("SELECT now()") and None)
    with transaction_of_middleware("atomic"):
        assert (service.post().status, is_stored()) == (201, True)


WRITES = {
    "statement": lambda session: session.execute(text(insert("order"))),
    "function": lambda session: session.execute(text("SELECT place_order()")),
    "object": lambda session: session.add(Effect(name="order")),
}


class Shop:
    """A service with a session that outlives its requests, as that of a middleware does."""

    def __init__(self, service: Any) -> None:
        self.service = service
        self.session = service.session()
        self.key = new_key()

    def call(self, function: Callable[[], Any]) -> Any:
        if hasattr(self.service, "async_engine"):
            return self.service.wait_for(greenlet_spawn(function))
        return function()

    def post(self, **request: Any) -> Any:
        return self.service.post(self.key, **request)


@pytest.fixture(params=WITH_SQLALCHEMY)
def shop(start: Start, request: pytest.FixtureRequest) -> Iterator[Shop]:
    shop = Shop(start(request.param, atomic=False))
    yield shop
    shop.call(shop.session.close)


@pytest.mark.parametrize("write", WRITES)
def test_success_is_stored_after_the_commit_of_a_session(shop: Shop, write: str) -> None:
    has_run_hook = threading.Event()

    @shop.service.handle
    def handler(context: Any) -> None:
        WRITES[write](shop.session)
        context.on_commit(has_run_hook.set)

    assert (shop.post().status, is_stored(), has_run_hook.is_set()) == (201, False, False)
    shop.call(shop.session.commit)
    assert has_run_hook.wait(PATIENCE)
    assert (shop.post().is_replay, effects()) == (True, ["order"])


@pytest.mark.parametrize("ending", ["rollback", "close", "invalidate", "failed commit"])
@pytest.mark.parametrize("write", ["statement", "object"])
def test_retry_runs_if_a_session_does_not_commit(shop: Shop, write: str, ending: str) -> None:
    shop.service.handle(lambda context: WRITES[write](shop.session) and None)
    assert shop.post().status == 201
    if ending == "failed commit":
        shop.call(lambda: shop.session.execute(text(FAIL_AT_COMMIT)))
        with pytest.raises(DBAPIError):
            shop.call(shop.session.commit)
        shop.call(shop.session.close)
    else:
        shop.call(getattr(shop.session, ending))
    assert (shop.post().status, shop.service.runs) == (201, 2)
    shop.call(shop.session.commit)
    assert (shop.post().is_replay, effects()) == (True, ["order"])


def test_rollback_after_an_earlier_commit_leaves_an_unknown_outcome(shop: Shop) -> None:
    shop.service.handle(lambda c: c.write("first") or WRITES["statement"](shop.session) and None)
    shop.post()
    shop.call(shop.session.rollback)
    assert (code_of(shop.post()), effects()) == (UNKNOWN, ["first"])


def test_success_after_an_open_read_of_a_session_is_stored_at_once(shop: Shop) -> None:
    @shop.service.handle
    def handler(context: Any) -> None:
        WRITES["object"](shop.session)
        shop.session.commit()
        shop.session.execute(text("SELECT count(*) FROM effects"))

    assert (shop.post().status, is_stored()) == (201, True)


def test_corrected_form_runs_after_its_object_was_discarded(shop: Shop) -> None:
    shop.service.handle(lambda _: WRITES["object"](shop.session) or Response(200, PAGE, "<form>"))
    assert shop.post().status == 200
    shop.call(shop.session.close)
    wait_until(lambda: sql("SELECT 1 FROM idempotency_keys WHERE response_body ? 'first_status'"))
    assert (shop.post(body=b'{"corrected": true}').status, shop.service.runs) == (200, 2)


def test_one_commit_of_a_shared_session_stores_two_requests(shop: Shop) -> None:
    shop.service.handle(lambda context: WRITES["statement"](shop.session) and None)
    keys = new_key(), new_key()
    assert [shop.service.post(key).status for key in keys] == [201, 201]
    shop.call(shop.session.commit)
    assert [shop.service.post(key).is_replay for key in keys] == [True, True]


def test_late_commit_fails_after_a_retry_has_taken_over(shop: Shop) -> None:
    @shop.service.handle
    def handler(context: Any) -> None:
        context.write("order") if shop.service.runs > 1 else WRITES["statement"](shop.session)

    shop.post()
    age_keys()
    assert shop.post().status == 201
    with pytest.raises(DBAPIError):
        shop.call(shop.session.commit)
    assert effects() == ["order"]


def test_hook_can_use_the_session_that_has_committed(start: Start) -> None:
    shop = Shop(start("flask", atomic=False))

    def write_receipt() -> None:
        shop.session.add(Effect(name="receipt"))
        shop.session.commit()

    shop.service.handle(lambda c: WRITES["statement"](shop.session) and c.on_commit(write_receipt))
    shop.post()
    shop.session.commit()
    assert effects() == ["order", "receipt"]


def test_request_is_forgotten_if_nobody_commits(start: Start, monkeypatch: Any) -> None:
    alarms, sessions = [], []
    monkeypatch.setattr(outer_commit.watchdog, "add", lambda alarm, _: alarms.append(alarm))
    service = start("flask", atomic=False)

    @service.handle
    def handler(context: Any) -> None:
        session = service.session()
        sessions.append(weakref.ref(session))
        WRITES["statement"](session)
        context.on_commit(session.close)

    assert service.post().status == 201
    alarms.pop()()
    gc.collect()
    assert (sessions[0](), service.engine.pool.checkedout(), is_stored()) == (None, 0, False)


@pytest.mark.parametrize("write", ["statement", "object"])
@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_one_transaction_refuses_a_success_with_an_open_write(
    start: Start, kind: str, write: str, caplog: Any
) -> None:
    shop = Shop(start(kind, atomic=True))
    shop.service.handle(lambda context: WRITES[write](shop.session) and None)
    assert shop.post().status == 500
    shop.call(shop.session.commit)
    assert (effects(), stored_keys()) == ([], 0)
    assert "Commit in the handler" in caplog.text


@pytest.mark.parametrize("is_committed_later", [False, True])
def test_success_is_stored_in_the_rollback_fixture_of_a_test(
    shop: Shop, is_committed_later: bool
) -> None:
    fixture = shop.call(shop.service.engine.connect)
    shop.call(fixture.begin)
    session = Session(fixture)

    @shop.service.handle
    def handler(context: Any) -> None:
        WRITES["object"](session)
        if not is_committed_later:
            session.commit()

    try:
        shop.post()
        shop.call(session.commit)
        assert is_stored()
    finally:
        shop.call(fixture.close)


def test_session_in_the_transaction_of_a_middleware_waits_for_its_commit(shop: Shop) -> None:
    connections = []

    @shop.service.handle
    def handler(context: Any) -> None:
        connections.append(shop.service.engine.connect())
        connections[0].begin()
        with Session(connections[0]) as session, session.begin():
            WRITES["object"](session)

    try:
        assert (shop.post().status, is_stored()) == (201, False)
        shop.call(connections[0].commit)
        assert is_stored()
    finally:
        shop.call(connections[0].close)
