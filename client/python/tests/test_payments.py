"""A handler in steps that pays with a card, while its pool has only one connection."""

from __future__ import annotations

import concurrent.futures
import contextlib
import json
from collections.abc import Callable, Iterator
from typing import Any

import django.db
import django.http
import fastapi
import flask
import manual
import pytest
import werkzeug.exceptions
from asgiref.sync import sync_to_async
from database import effects, insert, new_key, sql
from django.test import modify_settings
from own_commits import PAGE, Pause, configured
from services import Django, Response
from sqlalchemy import text
from sqlalchemy.orm import scoped_session

import pg_idempotency
from pg_idempotency import in_steps

POOL = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 20}
DECLINED = 13  # an amount
NOT_FOUND = {
    "django": django.http.Http404(),
    "flask": werkzeug.exceptions.NotFound(),
    "fastapi": fastapi.HTTPException(404),
    "fastapi-async": fastapi.HTTPException(404),
}
OPEN_TRANSACTIONS = """SELECT pid FROM pg_stat_activity
WHERE datname = current_database() AND state = 'idle in transaction'"""


class BankError(Exception):
    """The error of an HTTP client. A careless application responds with the bank's status."""

    def __init__(self, status: int) -> None:
        self.status = status


class Bank:
    """A payment provider that gives one result per key."""

    def __init__(self) -> None:
        self.charges: dict[str, str] = {}
        self.calls = 0
        self.think: Callable[[], object] = lambda: None
        self.errors: list[Exception] = []  # for the next calls

    def charge(self, key: str, amount: int) -> str | None:
        self.calls += 1
        self.think()
        if self.errors:
            raise self.errors.pop()
        return None if amount == DECLINED else self.charges.setdefault(key, new_key())


class BankErrorMiddleware:
    def __init__(self, get_response: Callable[[Any], Any]) -> None:
        self._get_response = get_response

    def __call__(self, request: Any) -> Any:
        return self._get_response(request)

    def process_exception(self, request: Any, error: Exception) -> Any:
        if not isinstance(error, BankError):
            return None
        return django.http.JsonResponse({}, status=error.status)


@pytest.fixture(scope="module", autouse=True)
def tables(own_database: None) -> None:
    sql("CREATE TABLE payments (id text PRIMARY KEY, charge text)")


@pytest.fixture
def bank() -> Bank:
    sql("DELETE FROM payments")
    return Bank()


@pytest.fixture
def service(start: Any, kind: str, monkeypatch: Any) -> Iterator[Any]:
    """A service that turns a BankError into a response."""
    if kind == "django":
        monkeypatch.setitem(django.db.connection.settings_dict, "ATOMIC_REQUESTS", True)
        with modify_settings(MIDDLEWARE={"prepend": f"{__name__}.BankErrorMiddleware"}):
            yield start(kind)
        return
    service = start(kind, engine_options=dict(POOL))
    if kind == "flask":
        service.app.register_error_handler(BankError, lambda error: ({}, error.status))
    else:
        service.app.add_exception_handler(
            BankError, lambda _, error: fastapi.responses.JSONResponse({}, error.status)
        )
    yield service


@pytest.fixture
def shop(service: Any, bank: Bank) -> Any:
    service.handle_in_steps(lambda context: pay(service, bank, context))
    return service


@contextlib.contextmanager
def writer_of(service: Any) -> Iterator[Callable[[str], None]]:
    """With SQLAlchemy, all steps share a session that holds the connection before
    the first step.
    """
    if isinstance(service, Django):
        yield service.execute
        return
    with service.session() as session:
        session.execute(text("SELECT 1"))
        yield lambda statement: commit(session, statement)


def commit(session: Any, statement: str) -> None:
    session.execute(text(statement))
    session.commit()


def reserve(key: str) -> str:
    return f"INSERT INTO payments VALUES ('{key}') ON CONFLICT DO NOTHING"


def finish(key: str, charge: str | None) -> str:
    return f"UPDATE payments SET charge = '{charge}' WHERE id = '{key}'"


def pay(service: Any, bank: Bank, context: Any) -> Response:
    key = context.idempotency.key("payment")
    with writer_of(service) as write:
        context.step("reserve", lambda: write(reserve(key)))
        charge = bank.charge(key, 100)
        context.step("finish", lambda: write(finish(key, charge)))
    return Response(201, text=json.dumps({"charge": charge}))


def payments() -> list[str | None]:
    return sql("SELECT charge FROM payments")


def assert_paid_once(response: Response, bank: Bank) -> None:
    assert response.status == 201
    assert [json.loads(response.text)["charge"]] == payments() == list(bank.charges.values())


def test_retries_get_the_response_without_a_call_of_the_bank(shop: Any, bank: Bank) -> None:
    with concurrent.futures.ThreadPoolExecutor(4) as clients:
        responses = list(clients.map(shop.post, [new_key()] * 4))
    assert_paid_once(responses[0], bank)
    assert sorted(one.is_replay for one in responses) == [False, True, True, True]
    assert (len({one.text for one in responses}), bank.calls) == (1, 1)


def test_no_connection_is_held_while_the_bank_thinks(shop: Any, bank: Bank) -> None:
    bank.think = pause = Pause()
    with pause.during(shop.post) as first:
        assert (sql(OPEN_TRANSACTIONS), shop.post().status) == ([], 201)
    assert first[0].status == 201


@pytest.mark.parametrize("kind", ["django"])
def test_django_gives_its_connection_back(shop: Any, bank: Bank) -> None:
    held = []
    bank.think = lambda: held.append(django.db.connection.connection)
    assert (shop.post().status, held) == (201, [None])


def test_another_body_is_refused_before_the_bank(shop: Any, bank: Bank) -> None:
    key, bank.errors = new_key(), [TimeoutError()]
    with configured("reuse_status", "409"), configured("error_url", "https://example.com/{code}"):
        assert shop.post(key).status == 500
        between_steps = shop.post(key, b"[]")
        assert_paid_once(shop.post(key), bank)
        afterwards = shop.post(key, b"[]")
    for refusal in between_steps, afterwards:
        assert refusal.status == 409
        assert json.loads(refusal.text)["type"] == "https://example.com/idempotency_key_reuse"
    assert bank.calls == 2


def test_errors_of_the_bank_are_not_final(shop: Any, bank: Bank) -> None:
    key = new_key()
    for said, status in (409, 503), (402, 503), (200, 503), (429, 429), (502, 502), (None, 500):
        bank.errors.append(BankError(said) if said else TimeoutError())
        response = shop.post(key)
        assert response.status == status
        assert status != 503 or response.headers["Retry-After"] == "1"
    assert_paid_once(shop.post(key), bank)


def test_http_exception_of_the_framework_is_stored(service: Any, kind: str) -> None:
    @service.handle_in_steps
    def handler(context: Any) -> None:
        raise NOT_FOUND[kind]

    key = new_key()
    first, retry = service.post(key), service.post(key)
    assert (first.status, retry.status, retry.is_replay, service.runs) == (404, 404, True, 1)


def test_expired_key_pays_once(shop: Any, bank: Bank) -> None:
    key = new_key()
    assert_paid_once(shop.post(key), bank)
    sql("""UPDATE idempotency_keys SET created_at = created_at - interval '2 days',
                                       expires_at = expires_at - interval '2 days'""")
    late = shop.post(key)
    assert_paid_once(late, bank)
    assert not late.is_replay


@pytest.mark.parametrize(
    "response",
    [Response(422), Response(303, {"Location": "/thanks"}, ""), Response(200, PAGE, "<p>Paid")],
    ids=["refusal", "redirect", "page"],
)
def test_handler_does_not_run_again_after_a_step(service: Any, response: Response) -> None:
    service.handle_in_steps(lambda context: context.step("nothing", lambda: None) or response)
    key = new_key()
    first, retry = service.post(key), service.post(key)
    for sent in first, retry:
        assert (sent.status, sent.text) == (response.status, response.text)
        assert sent.headers.get("Location") == response.headers.get("Location")
    assert (first.is_replay, retry.is_replay, service.runs) == (False, True, 1)


def test_page_without_a_step_leaves_the_key_free(service: Any) -> None:
    service.handle_in_steps(lambda context: Response(200, PAGE, "<form>"))
    key = new_key()
    assert ([service.post(key).text for _ in range(2)], service.runs) == (["<form>"] * 2, 2)


def test_events_name_the_step(shop: Any, kind: str, monkeypatch: Any) -> None:
    events: list[pg_idempotency.Event] = []
    monkeypatch.setattr(pg_idempotency, "observers", [events.append])
    key = new_key()
    shop.post(key), shop.post(key)
    action = f"POST {shop.path}/" + ("{name}" if kind.startswith("fastapi") else "<name>")
    assert [(event.kind, event.action) for event in events] == [
        ("started", f"{action} reserve"),
        ("stored", f"{action} reserve"),
        ("started", f"{action} finish"),
        ("stored", f"{action} finish"),
        ("started", action),
        ("stored", action),
        ("replayed", action),
    ]


def test_key_is_required(shop: Any) -> None:
    response = shop.post(False)
    assert (response.status, shop.runs) == (400, 0)
    assert json.loads(response.text)["errors"][0]["code"] == "required"


def test_principal_is_required(start: Any, kind: str, bank: Bank) -> None:
    service = start(kind, principal=lambda request: None)
    service.handle_in_steps(lambda context: pay(service, bank, context))
    assert [service.post(key).status for key in (True, False)] == [500, 500]
    assert (bank.calls, payments()) == (0, [])


@pytest.mark.parametrize("kind", ["django"])
def test_view_of_django_can_be_a_coroutine(service: Any, bank: Bank) -> None:
    def as_coroutine(view: Any) -> Any:
        async def coroutine(request: Any, name: str) -> Any:
            return await sync_to_async(view)(request, name)

        vars(coroutine).update(vars(view))
        return in_steps(coroutine)

    service.add_route(lambda context: pay(service, bank, context), as_coroutine)
    assert_paid_once(service.post(), bank)


@pytest.mark.parametrize("kind", ["flask"])
def test_scoped_session_can_be_open_before_and_after_the_view(service: Any) -> None:
    session = scoped_session(service.session)
    service.app.before_request(lambda: session.execute(text("SELECT 1")).close())
    service.app.teardown_appcontext(lambda _: session.remove())

    @service.handle_in_steps
    def handler(context: Any) -> None:
        context.step("reserve", lambda: commit(session, insert("reserved")))
        assert service.engine.pool.checkedout() == 0
        session.execute(text(insert("not committed")))

    assert (service.post().status, effects()) == (201, ["reserved"])


@pytest.mark.parametrize("kind", ["fastapi"])
def test_step_can_use_the_open_session_of_a_dependency(service: Any) -> None:
    def open_session() -> Any:
        with service.Session() as session:
            session.execute(text("SELECT 1"))
            yield session

    @service.app.post(service.path + "/a")
    @in_steps
    def endpoint(request: fastapi.Request, session: Any = fastapi.Depends(open_session)) -> int:
        request.idempotency.step("reserve", lambda: commit(session, insert("reserved")))
        return service.engine.pool.checkedout()

    assert (service.post().text, effects()) == ("0", ["reserved"])


@pytest.mark.parametrize("kind", ["fastapi-async"])
def test_step_can_use_the_open_async_session_of_a_dependency(service: Any) -> None:
    async def open_session() -> Any:
        async with service.Session() as session:
            await session.execute(text("SELECT 1"))
            yield session

    @service.app.post(service.path + "/a")
    @in_steps
    async def endpoint(
        request: fastapi.Request, session: Any = fastapi.Depends(open_session)
    ) -> int:
        async def work() -> None:
            await session.execute(text(insert("reserved")))
            await session.commit()

        await request.idempotency.step("reserve", work)
        return service.engine.pool.checkedout()

    assert (service.post().text, effects()) == ("0", ["reserved"])


def test_example_of_the_readme(start: Any, bank: Bank) -> None:
    service = start("flask", path="")

    def find_or_insert_payment(key: str, amount: int) -> dict[str, Any]:
        service.execute(reserve(key))
        charge = service.execute(f"SELECT charge FROM payments WHERE id = '{key}'")
        return {"id": key, "amount": amount, "charge": charge}

    def mark_paid(payment: dict[str, Any], charge: str) -> dict[str, Any]:
        service.execute(finish(payment["id"], charge))
        return {**payment, "charge": charge}

    def post(key: str, amount: int) -> Response:
        return service.post(key, json.dumps({"amount": amount}).encode(), name="payments")

    names = {"app": service.app, "in_steps": in_steps, "request": flask.request, "bank": bank}
    names.update(find_or_insert_payment=find_or_insert_payment, mark_paid=mark_paid)
    exec(manual.example("python-steps"), names)
    key = new_key()
    first, retry = post(key, 100), post(key, 100)
    assert_paid_once(first, bank)
    assert (retry.status, retry.text) == (201, first.text)
    assert (post(new_key(), DECLINED).status, bank.calls) == (422, 2)
