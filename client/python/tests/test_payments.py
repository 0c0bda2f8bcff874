"""Handlers in steps, which pay with a card. Each web framework has the same ones."""
from __future__ import annotations

import asyncio
import concurrent.futures
import functools
import json
import os
import threading
import uuid
from collections.abc import Callable

import django.db
import manual
import psycopg2
import pytest
from asgiref.sync import sync_to_async
from bank import DECLINED, Bank, BankError, bank
from database import new_key, sql
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect as django_redirect
from django.test import Client, override_settings
from django.urls import path
from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse, RedirectResponse
from flask import Flask, abort, redirect, request
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import scoped_session
from starlette.concurrency import run_in_threadpool

import pg_idempotency.fastapi
import pg_idempotency.flask
from pg_idempotency import in_steps
from pg_idempotency.django import IdempotencyMiddleware
from pg_idempotency.keys import derived_key, principal_id

RESERVE = "INSERT INTO payments (id, amount) VALUES (:id, :amount) ON CONFLICT DO NOTHING"
FINISH = "UPDATE payments SET charge = :charge WHERE id = :id"
CONFIGURE = "SELECT idempotency_configure('reuse_status', %s), idempotency_configure('error_url', %s)"
NOTE = "INSERT INTO leftovers VALUES ('left open')"
POOL = {'pool_size': 1, 'max_overflow': 0, 'pool_timeout': 20}
FORWARDED, MISSING = 303, 404  # amounts


def pay(exchange, amount: int, write: Callable[[str, dict], None]) -> tuple[int, object]:
    """The handler of Flask and Django, and the plain one of FastAPI. Returns a status, and a body or an address."""
    step, key = exchange.step, exchange.key

    def reserve() -> dict:
        write(bank.statement(), {})
        exchange.on_commit(lambda: bank.jobs.append('paid'))
        write(RESERVE, {'id': key('payment'), 'amount': amount})
        return {'id': key('payment'), 'amount': amount}

    def finish() -> dict:
        write(FINISH, {'id': payment['id'], 'charge': charge})
        return {**payment, 'charge': charge}

    bank.passes('first')
    payment = step('reserve', reserve)
    bank.passes('second')
    charge = bank.charge(payment['id'], payment['amount'])
    if charge is None:
        return 422, {'code': 'card_declined'}
    bank.passes('third')
    result = step('finish', finish)
    bank.passes('fourth')
    return (303, '/thanks') if amount == FORWARDED else (201, result)


# Flask.
flask_app = Flask(__name__)
flask_engine = create_engine('postgresql+psycopg2://', **POOL)
FlaskSession = pg_idempotency.flask.idempotency(flask_app, flask_engine, principal=lambda request: request.headers.get('User'))
scoped = scoped_session(FlaskSession)


@flask_app.before_request
def authenticate() -> None:
    scoped.execute(text('SELECT 1'))  # leaves a transaction open


@flask_app.teardown_appcontext
def remove(_: object) -> None:
    scoped.remove()


def write_in_flask(statement: str, values: dict) -> None:
    scoped.execute(text(statement), values)
    scoped.commit()


@flask_app.post('/payments')
@in_steps
def flask_payments():
    if request.json['amount'] == MISSING:
        abort(404)
    status, content = pay(request.idempotency, request.json['amount'], write_in_flask)
    scoped.execute(text(NOTE))  # without a commit
    return redirect(content, status) if status == 303 else (content, status)


@flask_app.post('/quick')
def flask_quick():
    write_in_flask('SELECT 1', {})
    return {}


@flask_app.post('/pages')
@in_steps
def flask_page():
    bank.calls += 1
    if request.json['amount']:
        assert request.idempotency.step('nothing', lambda: None) is None
    return '<p>A page</p>'


@flask_app.errorhandler(BankError)
def flask_error(error: BankError):
    return {'code': 'bank'}, error.status


# Django.
class Keyed(IdempotencyMiddleware):
    def principal(self, request: HttpRequest) -> object:
        return request.headers.get('User')


def bank_errors(get_response):
    def middleware(request: HttpRequest) -> HttpResponse:
        return get_response(request)
    middleware.process_exception = lambda request, error: JsonResponse({}, status=error.status) if isinstance(error, BankError) else None
    return middleware


def write_in_django(statement: str, values: dict) -> None:
    with django.db.connection.cursor() as cursor:
        cursor.execute(statement.replace(':id', '%(id)s').replace(':amount', '%(amount)s').replace(':charge', '%(charge)s'), values)


@in_steps
def django_payments(request: HttpRequest) -> HttpResponse:
    amount = json.loads(request.body)['amount']
    if amount == MISSING:
        raise Http404
    status, content = pay(request.idempotency, amount, write_in_django)
    if status != 303:
        return JsonResponse(content, status=status)
    response = django_redirect(content)
    response.status_code = status
    return response


def django_quick(request: HttpRequest) -> HttpResponse:
    write_in_django('SELECT 1', {})
    return JsonResponse({})


@in_steps
async def django_async(request: HttpRequest) -> HttpResponse:
    return await sync_to_async(django_payments)(request)


urlpatterns = [path('payments', django_payments), path('quick', django_quick), path('async', django_async)]


# FastAPI, with coroutines and without them.
def fastapi_app(engine, is_async: bool) -> FastAPI:
    Session, Route = pg_idempotency.fastapi.idempotency(engine, principal=lambda request: request.headers.get('User'))
    app = FastAPI()
    app.router.route_class = Route

    async def write(session, statement: str, values: dict) -> None:
        await session.execute(text(statement), values)
        await session.commit()

    async def async_session():
        async with Session() as session:
            await session.execute(text('SELECT 1'))  # leaves a transaction open
            yield session

    def plain_session():
        with Session() as session:
            session.execute(text('SELECT 1'))
            yield session

    def respond(status: int, content):
        return RedirectResponse(content, status) if status == 303 else JSONResponse(content, status)

    async def payments(body: dict, request: Request, session=Depends(async_session)):
        step, key = request.idempotency.step, request.idempotency.key
        amount = body['amount']
        if amount == MISSING:
            raise HTTPException(404)

        async def reserve() -> dict:
            await write(session, bank.statement(), {})
            request.idempotency.on_commit(lambda: bank.jobs.append('paid'))
            await write(session, RESERVE, {'id': uuid.UUID(key('payment')), 'amount': amount})
            return {'id': key('payment'), 'amount': amount}

        async def finish() -> dict:
            await write(session, FINISH, {'id': uuid.UUID(payment['id']), 'charge': charge})
            return {**payment, 'charge': charge}

        bank.passes('first')
        payment = await step('reserve', reserve)
        bank.passes('second')
        charge = await run_in_threadpool(bank.charge, payment['id'], payment['amount'])
        if charge is None:
            return respond(422, {'code': 'card_declined'})
        bank.passes('third')
        result = await step('finish', finish)
        bank.passes('fourth')
        return respond(*((303, '/thanks') if amount == FORWARDED else (201, result)))

    def plain_payments(body: dict, request: Request, session=Depends(plain_session)):
        def write_now(statement: str, values: dict) -> None:
            session.execute(text(statement), values)
            session.commit()

        if body['amount'] == MISSING:
            raise HTTPException(404)
        return respond(*pay(request.idempotency, body['amount'], write_now))

    def quick(session=Depends(async_session if is_async else plain_session)):
        return {}

    app.post('/payments')(in_steps(payments if is_async else plain_payments))
    app.post('/quick')(quick)
    app.exception_handler(BankError)(lambda request, error: JSONResponse({}, error.status))
    return app


# Clients.
def headers_of(key: str | None, user: str | None) -> dict[str, str]:
    return {**({'Idempotency-Key': key} if key else {}), **({'User': user} if user else {})}


def send_to_flask(route: str, amount: int, key: str | None, user: str | None = 'someone') -> tuple[int, dict, bytes]:
    response = flask_app.test_client().post(route, json={'amount': amount}, headers=headers_of(key, user))
    return response.status_code, dict(response.headers), response.data


def send_to_django(route: str, amount: int, key: str | None, user: str | None = 'someone') -> tuple[int, dict, bytes]:
    headers = {'HTTP_' + name.upper().replace('-', '_'): value for name, value in headers_of(key, user).items()}
    response = Client(raise_request_exception=False).post(route, {'amount': amount}, 'application/json', **headers)
    django.db.connection.close()
    return response.status_code, dict(response.headers), response.content


def send_to_fastapi(loop, app: FastAPI, route: str, amount: int, key: str | None, user: str | None = 'someone') -> tuple[int, dict, bytes]:
    headers = [(name.lower().encode(), value.encode()) for name, value in headers_of(key, user).items()] + [(b'content-type', b'application/json')]
    scope = {'type': 'http', 'method': 'POST', 'path': route, 'raw_path': route.encode(), 'query_string': b'', 'headers': headers}
    sent = []

    async def receive() -> dict:
        return {'type': 'http.request', 'body': json.dumps({'amount': amount}).encode()}

    async def keep(message: dict) -> None:
        sent.append(message)

    async def call() -> None:
        try:
            await app(scope, receive, keep)
        except Exception:  # the client gets a 500
            pass

    asyncio.run_coroutine_threadsafe(call(), loop).result()
    return sent[0]['status'], {name.decode().title(): value.decode() for name, value in sent[0]['headers']}, sent[1]['body']


plain_engine = create_engine('postgresql+psycopg2://', **POOL)  # for FastAPI
threads = concurrent.futures.ThreadPoolExecutor(16)


@pytest.fixture(scope='module')
def tables(own_database):
    sql('CREATE TABLE IF NOT EXISTS payments (id uuid PRIMARY KEY, amount integer, charge text); CREATE TABLE IF NOT EXISTS leftovers (text text)')
    sql("INSERT INTO principals VALUES (%s) ON CONFLICT DO NOTHING", principal_id('someone'))
    sql(CONFIGURE, '409', 'https://example.com/{code}')  # before the first connection of a pool


@pytest.fixture(scope='module')
def loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield loop
    loop.call_soon_threadsafe(loop.stop)


@pytest.fixture(scope='module')
def async_engine(tables, loop):
    engine = create_async_engine('postgresql+asyncpg://', connect_args={'host': os.environ['PGHOST']}, **POOL)
    yield engine
    asyncio.run_coroutine_threadsafe(engine.dispose(), loop).result()


@pytest.fixture(scope='module')
def senders(loop, async_engine):
    async_app, plain_app = fastapi_app(async_engine, True), fastapi_app(plain_engine, False)
    return {'flask': send_to_flask, 'django': send_to_django, 'fastapi': functools.partial(send_to_fastapi, loop, plain_app),
            'fastapi-async': functools.partial(send_to_fastapi, loop, async_app)}


@pytest.fixture
def set_wait_timeout(loop, async_engine):
    def set_and_reconnect(duration: str) -> None:
        """The setting holds only in new connections."""
        sql("SELECT idempotency_configure('wait_timeout', %s)", duration)
        flask_engine.dispose()
        plain_engine.dispose()
        asyncio.run_coroutine_threadsafe(async_engine.dispose(), loop).result()

    return set_and_reconnect


@pytest.fixture(params=['flask', 'django', 'fastapi', 'fastapi-async'])
def send(senders, request):
    return senders[request.param]


@pytest.fixture(autouse=True)
def project(tables, monkeypatch):
    start_again()
    monkeypatch.setitem(django.db.connection.settings_dict, 'ATOMIC_REQUESTS', True)
    with override_settings(ROOT_URLCONF=__name__, MIDDLEWARE=[f'{__name__}.bank_errors', f'{__name__}.Keyed']):
        yield


def start_again() -> None:
    vars(bank).update(vars(Bank()))
    sql('TRUNCATE payments, leftovers, idempotency_keys')


def payments() -> list[str]:
    return sql('SELECT charge FROM payments')


def is_paid(response: tuple[int, dict, bytes]) -> bool:
    """There is one payment, and the client knows its charge."""
    return response[0] == 201 and [json.loads(response[2])['charge']] == payments() == list(bank.charges.values())


def test_retry_gets_the_response(send) -> None:
    key = new_key()
    first, retry = send('/payments', 100, key), send('/payments', 100, key)
    assert is_paid(first) and retry[2] == first[2] and retry[1]['Idempotent-Replay'] == 'true' and 'Idempotent-Replay' not in first[1]
    assert bank.calls == 1 and bank.jobs == ['paid'] and sql('SELECT count(*) FROM leftovers') == [0]


def test_no_connection_is_held_while_the_bank_thinks(send) -> None:
    served = []
    bank.thinks = lambda: served.append((threads.submit(send, '/quick', 1, new_key()).result()[0], sql(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'")[0]))
    assert is_paid(send('/payments', 100, new_key())) and served == [(200, 0)], served


def test_django_gives_its_connection_back() -> None:
    connections = []
    bank.thinks = lambda: connections.append(django.db.connection.connection)
    assert is_paid(send_to_django('/payments', 100, new_key())) and connections == [None]


def test_copies_get_one_response(send) -> None:
    key = new_key()
    responses = [response.result() for response in [threads.submit(send, '/payments', 100, key) for _ in range(4)]]
    assert all(is_paid(response) for response in responses) and len({response[2] for response in responses}) == 1 and bank.calls == 1


def test_retry_goes_on_after_a_crash(send) -> None:
    for place, calls in ('first', 0), ('second', 0), ('bank', 1), ('third', 1), ('fourth', 1):
        start_again()
        key = new_key()
        bank.accidents = {place: ValueError('a crash')}
        assert send('/payments', 100, key)[0] == 500 and bank.calls == calls, place
        assert is_paid(send('/payments', 100, key)), place


def test_another_body_is_refused_before_the_bank(send) -> None:
    key, statuses = new_key(), []
    bank.accidents = {'second': ValueError('a crash')}
    send('/payments', 100, key)
    statuses.append(send('/payments', 200, key))
    assert is_paid(send('/payments', 100, key))
    statuses.append(send('/payments', 200, key))
    assert [(status, json.loads(body)['type']) for status, _, body in statuses] == [(409, 'https://example.com/idempotency_key_reuse')] * 2 and bank.calls == 1


def test_errors_of_the_bank_are_not_final(send) -> None:
    key = new_key()
    for said, status in (409, 503), (402, 503), (200, 503), (429, 429), (502, 502), (None, 500):
        bank.accidents = {'bank': BankError(said) if said else TimeoutError()}
        response = send('/payments', 100, key)
        assert response[0] == status and (status != 503 or response[1]['Retry-After'] == '1'), (said, response)
    assert is_paid(send('/payments', 100, key))


def test_refusals_of_the_handler_are_stored(send) -> None:
    for amount, status, calls in (DECLINED, 422, 1), (MISSING, 404, 1):
        key = new_key()
        first, retry = send('/payments', amount, key), send('/payments', amount, key)
        assert (first[0], retry[0], retry[1].get('Idempotent-Replay'), bank.calls) == (status, status, 'true', calls), retry
    assert payments() == [None] and bank.jobs == ['paid']  # the first step has committed


def test_expired_key_pays_once(send) -> None:
    key = new_key()
    assert is_paid(send('/payments', 100, key))
    sql("UPDATE idempotency_keys SET created_at = created_at - interval '2 days', expires_at = expires_at - interval '2 days'")
    response = send('/payments', 100, key)
    assert is_paid(response) and 'Idempotent-Replay' not in response[1]


def test_redirect_is_replayed(send) -> None:
    key = new_key()
    responses = [send('/payments', FORWARDED, key) for _ in range(2)]
    assert [(status, headers['Location']) for status, headers, _ in responses] == [(303, '/thanks')] * 2
    assert [headers.get('Idempotent-Replay') for _, headers, _ in responses] == [None, 'true']


@pytest.mark.parametrize('send', ['flask'], indirect=True)
def test_page_is_replayed_if_there_was_a_step_in_flask(send) -> None:
    for amount, calls in (0, 2), (1, 1):
        start_again()
        key = new_key()
        assert [send('/pages', amount, key)[::2] for _ in range(2)] == [(200, b'<p>A page</p>')] * 2 and bank.calls == calls


def test_service_in_another_language_goes_on_with_the_steps(send) -> None:
    key, principal = new_key(), principal_id('someone')
    bank.accidents = {'bank': TimeoutError()}
    send('/payments', 100, key)
    step, payment = derived_key(principal, key, 'step reserve'), {'id': derived_key(principal, key, 'payment'), 'amount': 100}
    fingerprint = sql("SELECT idempotency_fingerprint('POST', '/payments', %s)", json.dumps({'amount': 100}))[0]
    assert sql('SELECT response_body FROM idempotency_keys WHERE key = %s AND response_status = 200 AND request_sha256 = %s', step, fingerprint) == [payment]


def test_events_name_the_step(send) -> None:
    events: list = []
    pg_idempotency.observers.append(events.append)
    key = new_key()
    send('/payments', 100, key), send('/payments', 100, key)
    pg_idempotency.observers.clear()
    assert [(event.kind, event.action) for event in events] == [
        (kind, f'POST /payments{step}') for step in (' reserve', ' finish', '') for kind in ('started', 'stored')] + [('replayed', 'POST /payments')]


def test_key_and_principal_are_required(send) -> None:
    status, _, body = send('/payments', 100, None)
    assert status == 400 and json.loads(body)['errors'][0]['code'] == 'required'
    assert send('/payments', 100, new_key(), None)[0] == send('/payments', 100, None, None)[0] == 500
    assert not bank.calls and not payments()


def test_conflict_runs_the_step_again(send) -> None:
    bank.conflicts = 3
    assert is_paid(send('/payments', 100, new_key())) and bank.jobs == ['paid']
    bank.conflicts, bank.charges = 4, {}
    status, headers, _ = send('/payments', 100, new_key())
    assert status == 503 and headers['Retry-After'] == '1' and bank.calls == 1


def test_step_that_runs_elsewhere(send, set_wait_timeout) -> None:
    key, principal = new_key(), principal_id('someone')
    set_wait_timeout('50ms')
    with psycopg2.connect('') as other:
        other.cursor().execute("SELECT idempotency_begin(%s, %s, 'x', sha256(''))", [principal, derived_key(principal, key, 'step reserve')])
        status, headers, body = send('/payments', 100, key)
        other.rollback()
    set_wait_timeout('10s')
    assert (status, headers['Retry-After'], json.loads(body)['type'], bank.calls) == (409, '1', 'https://example.com/request_in_progress', 0)
    assert is_paid(send('/payments', 100, key))


def test_django_async_view() -> None:
    assert is_paid(send_to_django('/async', 100, new_key()))


def test_readme_in_flask() -> None:
    app = Flask('payments')
    Session = pg_idempotency.flask.idempotency(app, create_engine('postgresql://'), lambda request: 42, transaction_without_key=False)

    def find_or_insert_payment(key: str, amount: int) -> dict:
        with Session.begin() as session:
            session.execute(text(RESERVE), {'id': key, 'amount': amount})
            return {'id': key, 'amount': amount, 'charge': session.scalar(text('SELECT charge FROM payments WHERE id = :id'), {'id': key})}

    def mark_paid(payment: dict, charge: str) -> dict:
        with Session.begin() as session:
            session.execute(text(FINISH), {'id': payment['id'], 'charge': charge})
        return {**payment, 'charge': charge}

    program = manual.example('python-steps')
    exec(program, {'app': app, 'in_steps': in_steps, 'request': request, 'bank': bank, 'find_or_insert_payment': find_or_insert_payment, 'mark_paid': mark_paid})
    client, key = app.test_client(), new_key()
    responses = [client.post('/payments', json={'amount': 100}, headers={'Idempotency-Key': key}) for _ in range(2)]
    declined = client.post('/payments', json={'amount': DECLINED}, headers={'Idempotency-Key': new_key()})
    assert [response.status_code for response in (*responses, declined)] == [201, 201, 422] and bank.calls == 2
    assert responses[0].data == responses[1].data and responses[0].json['charge'] in payments()
