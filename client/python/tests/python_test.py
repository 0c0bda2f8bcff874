"""What the conformance suite cannot see of the Python package: handlers that do something unusual. Prints a line per test.
Called by tests/conformance/run.sh. The environment variables of libpq name a database with the migrations."""
import asyncio
import itertools
import json
import logging
import os
import sys
import time
import traceback
import types
import uuid
from urllib.parse import quote

import django
from asgiref.sync import sync_to_async
from django.conf import settings

settings.configure(
    ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__, SECRET_KEY='tests', DEBUG_PROPAGATE_EXCEPTIONS=True,
    MIDDLEWARE=['django.middleware.csrf.CsrfViewMiddleware', f'{__name__}.log_in', 'pg_idempotency.django.IdempotencyMiddleware'],
    DATABASES={'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': os.environ['PGDATABASE']}})
django.setup()

from django.db import DatabaseError, connection, transaction
from django.http import Http404, HttpResponse, JsonResponse, StreamingHttpResponse
from django.test import Client
from django.urls import path
import sqlalchemy
from fastapi import BackgroundTasks, Depends, FastAPI, HTTPException, Request
from flask import Flask, abort, redirect, request
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import scoped_session, sessionmaker

import pg_idempotency
import pg_idempotency.fastapi
import pg_idempotency.flask

INSERT = "INSERT INTO effects VALUES (:name)"


def sql(statement, *values):
    """The first column of the result."""
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return [row[0] for row in cursor.fetchall()] if cursor.description else []


def effects():
    return sql('WITH gone AS (DELETE FROM effects RETURNING name) SELECT name FROM gone ORDER BY name')


def new_key():
    return sql("SELECT overlay(gen_random_uuid()::text PLACING '7' FROM 15)")[0]


# Django. The user has a number, and no row in the table principals.
USER = types.SimpleNamespace(pk=42, is_authenticated=True)
handled, committed, called = [], [], []


def log_in(get_response):
    def middleware(request):
        request.user = USER
        return get_response(request)
    return middleware


def view(request, kind):
    handled.append(request.idempotency.key('charge'))
    sql('INSERT INTO effects VALUES (%s)', kind)
    transaction.on_commit(lambda: committed.append(kind))
    request.idempotency.on_commit(lambda: called.append(kind))
    if kind == 'missing':
        raise Http404
    if kind == 'bug':
        raise ValueError('a bug')
    if kind == 'stream':
        return StreamingHttpResponse(['{}'])
    if kind == 'endless':
        return StreamingHttpResponse(itertools.repeat(b'x' * 2**20))
    if kind == 'binary':
        return HttpResponse(b'\xff')
    if kind == 'idle':
        time.sleep(0.2)
        sql('SELECT 1')
    if kind == 'model':
        try:
            with transaction.mark_for_rollback_on_error():  # as a model does it
                sql('SELECT 1 / 0')
        except DatabaseError:
            with transaction.atomic():
                sql('INSERT INTO effects VALUES (%s)', 'after')
    if kind == 'batch':  # the whole block is undone, as without a key
        try:
            with transaction.atomic(savepoint=False):
                sql('INSERT INTO effects VALUES (%s)', 'undone')
                sql('SELECT 1 / 0')
        except DatabaseError:
            sql('INSERT INTO effects VALUES (%s)', 'after')
    if kind == 'many':
        for _ in range(60):
            sql('INSERT INTO effects VALUES (%s)', kind)
        if request.GET:
            raises(DatabaseError, sql, 'INSERT INTO missing VALUES (1)')
    if kind == 'principal':
        return HttpResponse(sql("SELECT current_setting('app.principal')")[0])
    if kind == 'busy':  # hides the error of the database
        try:
            with transaction.atomic():
                sql("DO $$ BEGIN RAISE EXCEPTION 'busy' USING ERRCODE = 'lock_not_available'; END $$")
        except Exception:
            return JsonResponse({'code': 'busy'}, status=409)
    response = JsonResponse({'id': str(uuid.uuid4()), 'secret': 'x'}, status=201, headers={'Rate-Limit': '7'})
    response.set_cookie('visited', 'yes')
    if kind == 'secret':
        request.idempotency.one_time_secret()
    return response


async def async_view(request):
    return await sync_to_async(view)(request, 'async')


urlpatterns = [path('async', async_view), path('<str:kind>', view)]


def post(kind, key=None, client=None):
    handled.clear()
    committed.clear()
    called.clear()
    return (client or Client()).post(f'/{kind}', {}, 'application/json', **{'HTTP_IDEMPOTENCY_KEY': key} if key else {})


def raises(error, function, *arguments):
    try:
        function(*arguments)
    except error:
        return True


def test_django_user_with_a_number():
    sql('DELETE FROM principals')
    key = new_key()
    first = post('order', key)
    assert handled == sql("SELECT idempotency_key(idempotency_key('user', '42')::text, %s, 'charge')::text", key)
    assert committed == ['order'] and first.headers['Rate-Limit'] == '7' and 'visited' in first.cookies
    replay = post('order', f'"{key.upper()}"')
    assert replay.content == first.content and replay.headers['Idempotent-Replay'] == 'true' and not handled
    assert effects() == ['order']


def test_django_async_view():
    key = new_key()
    assert post('async', key).content == post('async', key).content and effects() == ['async']


def test_django_in_the_transaction_of_a_test_case():
    key = new_key()
    with transaction.atomic():
        assert post('order', key).content == post('order', key).content and effects() == ['order']
        transaction.set_rollback(True)
    assert not sql('SELECT 1 FROM idempotency_keys WHERE key = %s', key)


def test_django_error_page_becomes_a_problem():
    key = new_key()
    first, replay = post('missing', key), post('missing', key)
    assert first.status_code == 404 and first.json()['code'] == 'not_found' and first.content == replay.content
    assert not effects() and not committed


def test_django_bug_runs_once_and_goes_on():
    for kind, error in [('bug', ValueError), ('endless', TypeError), ('binary', TypeError)]:
        assert raises(error, post, kind, new_key()) and len(handled) == 1 and not effects()


def test_django_view_that_waits_too_long_runs_once():
    sql("SET idle_in_transaction_session_timeout = '50ms'")
    assert raises(DatabaseError, post, 'idle', new_key()) and len(handled) == 1 and not effects()


def test_django_view_goes_on_after_an_error():
    assert post('batch', new_key()).status_code == 201 and effects() == ['after', 'batch']
    assert post('model', new_key()).status_code == 201 and effects() == ['after', 'model']
    assert post('many', new_key()).status_code == 201 and len(effects()) == 61
    assert raises(DatabaseError, post, 'many?fail', new_key()) and not effects()


def test_django_policies_know_the_principal():
    assert post('principal', new_key()).content.decode() == sql("SELECT idempotency_key('user', '42')::text")[0] and effects()
    assert not sql("SELECT current_setting('app.principal', true)")[0]


def test_django_refused_jobs_do_not_run():
    for key in new_key(), None:
        post('order', key)
        assert called == ['order']
        post('missing', key and new_key())
        assert not called
    effects()


def test_older_functions_are_an_error_that_says_what_to_do():
    sql('ALTER FUNCTION idempotency_key_of_header RENAME TO renamed')
    try:
        post('order', new_key())
    except RuntimeError as error:
        assert 'migrations/migrate up' in str(error) and not handled
    else:
        raise AssertionError('no error')
    finally:
        sql('ALTER FUNCTION renamed RENAME TO idempotency_key_of_header')


def test_django_hidden_database_error_is_not_final():
    response = post('busy', new_key())
    assert response.status_code == 503 and len(handled) == 4 and len(set(handled)) == 1 and not effects()


def test_django_secret_is_not_stored():
    key = new_key()
    assert post('secret', key).json()['secret'] == 'x' and post('secret', key).status_code == 409
    assert sql("SELECT count(*) FROM idempotency_keys WHERE key = %s AND response_body ? 'secret'", key) == [0]
    effects()


def test_django_refusal_of_another_middleware_is_not_stored():
    key = new_key()
    assert post('order', key, Client(enforce_csrf_checks=True)).status_code == 403 and not handled
    assert post('order', key).status_code == 201 and effects() == ['order']


def test_observers_get_events():
    events = []
    pg_idempotency.observers.append(events.append)
    key = new_key()
    post('order', key), post('order', key)
    pg_idempotency.observers.clear()
    assert [event.kind for event in events] == ['started', 'stored', 'replayed'] and events[0].action == 'POST /<str:kind>' and effects()


# Flask.
flask_app = Flask(__name__)
flask_engine = create_engine('postgresql+psycopg2://')
Session = pg_idempotency.flask.idempotency(flask_app, flask_engine, principal=lambda request: 'someone', location=lambda request: '/{resource_id}')
scoped = scoped_session(sessionmaker(flask_engine))  # one that the package did not make


@flask_app.before_request
def read():
    if request.mimetype != 'multipart/form-data':
        request.form.get('csrf_token')
    scoped.execute(text('SELECT 1'))  # leaves a transaction open


@flask_app.teardown_appcontext
def remove(_):
    scoped.remove()


@flask_app.post('/<kind>')
def flask_view(kind):
    handled.append(kind)
    if kind == 'abort':
        abort(409, 'This is sold out.')
    if kind == 'upload':
        return {'content': request.files['file'].read().decode()}
    if kind == 'autocommit':
        with flask_engine.connect() as core:
            core.execute(text(INSERT), {'name': 'committed'})
        return {}
    if kind in ('overlap', 'read'):
        with Session() as outer:
            outer.execute(text('SELECT 1' if kind == 'read' else INSERT), {} if kind == 'read' else {'name': 'undone'})
            with Session.begin() as inner:
                inner.execute(text(INSERT), {'name': 'inner'})
        return {}
    if kind == 'resource':
        return {'id': str(uuid.uuid4()), 'version': 3}, 201, {'ETag': 'replaced'}
    with flask_engine.begin() as core:
        core.execute(text(INSERT), {'name': 'core'})
    scoped.execute(text(INSERT), {'name': 'scoped'})
    scoped.commit()
    scoped.execute(text(INSERT), {'name': 'not committed'})
    if kind == 'again' and request.idempotency.attempt == 1:
        scoped.execute(text("DO $$ BEGIN RAISE EXCEPTION 'again' USING ERRCODE = 'serialization_failure'; END $$"))
    return redirect('/') if kind == 'form' else ({}, 404 if kind == 'missing' else 201)


def flask_post(kind, key=None):
    handled.clear()
    return flask_app.test_client().post(f'/{kind}', json={}, headers={'Idempotency-Key': key} if key else {})


def test_flask_every_session_of_the_engine_takes_part():
    for kind, key, status, expected in [
            ('order', new_key(), 201, ['core', 'scoped']), ('again', new_key(), 201, ['core', 'scoped']), ('missing', new_key(), 404, []),
            ('order', None, 201, ['core', 'scoped']), ('form', None, 302, ['core', 'scoped']), ('missing', None, 404, [])]:
        assert flask_post(kind, key).status_code == status, kind
        assert effects() == expected, kind
        assert len(handled) == (2 if kind == 'again' else 1)
    assert flask_engine.pool.checkedout() == 0


def test_flask_without_a_key_nothing_runs_twice():
    assert flask_post('again').status_code == 503 and len(handled) == 1 and not effects()


def test_flask_lost_work_of_a_session_is_an_error():
    assert flask_post('overlap', new_key()).status_code == 500 and not effects()
    assert flask_post('read', new_key()).status_code == 200 and effects() == ['inner']


def test_flask_retry_has_the_same_etag_and_location():
    key = new_key()
    for response in flask_post('resource', key), flask_post('resource', key):
        assert response.headers['ETag'] == 'replaced' and response.headers['Location'] == f'/{response.json["id"]}'


def test_flask_error_page_becomes_a_problem():
    key = new_key()
    first, retry = flask_post('abort', key), flask_post('abort', key)
    assert first.status_code == 409 and (first.json['code'], first.json['detail']) == ('conflict', 'This is sold out.') and first.data == retry.data and not handled


def test_flask_statement_that_commits_itself():
    for key in new_key(), None:
        assert flask_post('autocommit', key).status_code == 200
        assert effects() == (['committed'] if sqlalchemy.__version__ < '2' else [])


def test_flask_upload_to_version_1_0_is_replayed():
    key = new_key()
    body = b'--x\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\nnew\r\n--x--\r\n'
    sql("""SELECT idempotency_begin_request(idempotency_key('user', 'someone'), %s, 'upload', idempotency_fingerprint('POST', '/upload', %s)),
           idempotency_end_request(idempotency_key('user', 'someone'), %s, 200, '{"content": "old"}')""", key, body, key)
    headers = {'Idempotency-Key': key, 'Content-Type': 'multipart/form-data; boundary=x'}
    assert flask_app.test_client().post('/upload', data=body, headers=headers).json == {'content': 'old'}
    assert flask_app.test_client().post('/upload', data=body.replace(b'new', b'another'), headers=headers).status_code == 422


def test_flask_form_that_was_read_before():
    key = new_key()
    assert [flask_app.test_client().post('/order', data={'read': text}, headers={'Idempotency-Key': key}).status_code for text in 'aab'] == [201, 201, 422]
    assert effects() == ['core', 'scoped']


def test_flask_without_a_transaction():
    app = Flask('without')
    engine = create_engine('postgresql+psycopg2://')
    Session = pg_idempotency.flask.idempotency(app, engine, principal=lambda request: None, transaction_without_key=False)

    @app.post('/')
    def refuse():
        with Session.begin() as session:
            session.execute(text(INSERT), {'name': 'kept'})
        abort(409)

    with Logged() as logged:
        assert app.test_client().post('/', headers={'Idempotency-Key': new_key()}).status_code == 409 and effects() == ['kept']
    assert 'POST / got an Idempotency-Key, which has no effect' in logged.text


class Logged(logging.Handler):
    """Collects the lines that the package logs."""

    text = ''

    def emit(self, record):
        self.text += record.getMessage() + '\n'

    def __enter__(self):
        logging.getLogger('pg_idempotency').addHandler(self)
        return self

    def __exit__(self, *_):
        logging.getLogger('pg_idempotency').removeHandler(self)


# FastAPI.
async def send(app, name, key=None):
    """One request to an ASGI application. Returns the status and the body."""
    headers = [(b'content-type', b'application/json')] + ([(b'idempotency-key', key.encode())] if key else [])
    scope = {'type': 'http', 'method': 'POST', 'path': f'/{name}', 'raw_path': f'/{quote(name)}'.encode(), 'query_string': b'', 'headers': headers}
    sent = []

    async def receive():
        return {'type': 'http.request', 'body': b'{"a": 1}'}

    async def keep(message):
        sent.append(message)

    await app(scope, receive, keep)
    return sent[0]['status'], json.loads(sent[1]['body'])


def fastapi_app(engine, is_async):
    Session, Route = pg_idempotency.fastapi.idempotency(engine, principal=lambda request: 'someone')
    app = FastAPI()
    app.router.route_class = Route
    if not is_async:
        with Session() as session:  # as a module reads its settings; all requests copy this context
            session.execute(text('SELECT 1'))

    async def async_session():
        async with Session() as session:
            yield session
            await session.commit()

    def session():
        with Session.begin() as session:
            yield session

    async def insert(session, name):
        result = session.execute(text(INSERT), {'name': name})
        return await result if is_async else result

    @app.post('/{name}', status_code=201)
    async def endpoint(name: str, body: dict, tasks: BackgroundTasks, request: Request, session=Depends(async_session if is_async else session)):
        handled.append(request.idempotency.attempt)
        await insert(session, name)
        if name == 'together':
            await asyncio.sleep(0.05)
            await insert(session, name)
        tasks.add_task(lambda: committed.append(sql('SELECT count(*) FROM effects')[0]))
        if name == 'missing':
            raise HTTPException(404)
        if name == 'slow':
            await asyncio.sleep(60)
        return body

    return app


async def check_fastapi(engine, pool, is_async):
    app = fastapi_app(engine, is_async)
    key = new_key()
    committed.clear()
    assert await send(app, 'order', key) == await send(app, 'order', key) == (201, {'a': 1})
    assert committed == [1] and effects() == ['order']
    assert await send(app, 'order') == (201, {'a': 1}) and effects() == ['order']
    assert await send(app, 'missing', new_key()) == (404, {'detail': 'Not Found'}) and not effects()
    assert await send(app, 'a?b', new_key()) == (201, {'a': 1}) and effects() == ['a?b']
    assert [status for status, _ in await asyncio.gather(*(send(app, 'together', new_key()) for _ in range(4)))] == [201] * 4
    assert effects() == ['together'] * 8
    handled.clear()
    slow = asyncio.ensure_future(send(app, 'slow', key := new_key()))
    while not handled:
        await asyncio.sleep(0.01)
    slow.cancel()
    await asyncio.wait([slow])
    while pool.checkedout():
        await asyncio.sleep(0.01)
    assert slow.cancelled() and not effects()


def test_fastapi_with_asyncpg():
    async def check():
        engine = create_async_engine('postgresql+asyncpg://', connect_args={'host': os.environ['PGHOST']})
        await check_fastapi(engine, engine.pool, True)
        await engine.dispose()
    asyncio.run(check())


def test_a_task_that_outlives_its_handler_keeps_its_write():
    engine = create_async_engine('postgresql+asyncpg://', connect_args={'host': os.environ['PGHOST']})
    app, tasks = FastAPI(), []
    Session, app.router.route_class = pg_idempotency.fastapi.idempotency(engine, principal=lambda request: 'someone')

    async def job(name, reached):
        async with Session() as session:
            reached['early'].set()
            await session.execute(text(INSERT), {'name': name})
            reached[name].set()
            await asyncio.sleep(3600 if name == 'stuck' else 0.05)
            await session.commit()

    @app.post('/{name}')
    async def endpoint(name: str):
        reached = {'early': asyncio.Event(), name: asyncio.Event()}
        tasks.append(asyncio.ensure_future(job(name, reached)))
        await reached[name].wait()

    async def check():
        for name, key in [('late', new_key()), ('late', None), ('early', new_key()), ('early', None)]:
            status, _ = await send(app, name, key)
            await tasks.pop()
            assert (seen := (status, effects(), engine.pool.checkedout())) == (200, [name], 0), (name, key, seen)
        error, = await asyncio.gather(send(app, 'stuck', new_key()), return_exceptions=True)
        assert 'on_commit' in str(error) and not effects() and not engine.pool.checkedout(), error
        await engine.dispose()
    asyncio.run(check())


def test_fastapi_with_psycopg2():
    engine = create_engine('postgresql+psycopg2://')
    asyncio.run(check_fastapi(engine, engine.pool, False))


if __name__ == '__main__':
    os.environ['DJANGO_ALLOW_ASYNC_UNSAFE'] = 'yes'  # sql() in the tests of FastAPI
    sql('CREATE TABLE IF NOT EXISTS effects (name text)')
    failed = False
    for name, test in [item for item in globals().items() if item[0].startswith('test_')]:
        try:
            test()
            print('ok', name)
        except Exception:
            print('not ok', name)
            traceback.print_exc(file=sys.stdout)
            failed = True
    sys.exit(failed)
