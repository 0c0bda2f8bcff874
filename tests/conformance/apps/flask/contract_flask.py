"""Handlers of Flask with SQLAlchemy, as people write them. tests/conformance/contract.py describes the routes."""
from __future__ import annotations

import concurrent.futures
import io
import os
from collections.abc import Iterator

from flask import Flask, Response, abort, jsonify, redirect, request, send_file
from sqlalchemy import create_engine, insert, select, text
from sqlalchemy.exc import DBAPIError, IntegrityError
from sqlalchemy.orm import scoped_session

from contract_models import Customer, Effect
from contract_responses import CONFLICT, DIGEST, DIGEST_BODY, MEDIA_BODY, PAGE
from pg_idempotency.flask import idempotency

URL = f"postgresql+{os.environ.get('DRIVER', 'psycopg2')}://"
app = Flask(__name__)
Session = idempotency(app, create_engine(URL), principal=lambda request: 7)
db = scoped_session(Session)
worker = create_engine(URL)


@app.teardown_appcontext
def end_session(_: object) -> None:
    db.remove()


def add(name: str) -> None:
    db.add(Effect(name=name))
    db.commit()


RESPONSES = {
    'json': lambda name: ({'name': name}, 201),
    'text': lambda name: Response('OK', mimetype='text/plain'),
    'html': lambda name: PAGE,
    'redirect': lambda name: redirect('/thanks', 303),
    'empty': lambda name: '',
    'file': lambda name: send_file(io.BytesIO(f'name\r\n{name}\r\n'.encode()), as_attachment=True, download_name='effects.csv'),
    'media': lambda name: Response(MEDIA_BODY, 201, content_type='application/vnd.api+json'),
    'location': lambda name: ('', 201, {'Location': '/effects/7'}),
    'digest': lambda name: Response(DIGEST_BODY, headers={'Content-Digest': DIGEST}, content_type='application/json'),
}


@app.post('/<any("' + '", "'.join(RESPONSES) + '"):kind>')
def respond(kind: str) -> object:
    name = request.json['name']
    add(name)
    return RESPONSES[kind](name)


@app.post('/found')
def found() -> object:
    customer = Customer(name=request.json['name'])
    db.add(customer)
    try:
        db.commit()
    except IntegrityError:
        db.rollback()
        customer = db.scalars(select(Customer).filter_by(name=request.json['name'])).one()
    return jsonify(id=customer.id)


@app.post('/optional')
def optional() -> object:
    add(request.json['name'])
    for statement in 'NO STATEMENT', 'SELECT 1 / 0':
        try:
            db.execute(text(statement))
        except DBAPIError:
            db.rollback()
    return {}, 201


@app.post('/missing')
def missing() -> object:
    add(request.json['name'])
    abort(404)


@app.post('/own')
def own() -> object:
    try:
        with Session.begin() as session:
            session.add(Effect(name=request.json['name']))
            session.flush()
            raise LookupError('undo')
    except LookupError:
        pass
    with Session.begin() as session:
        session.add(Effect(name=request.json['name']))
    return {}, 201


@app.post('/parallel')
def parallel() -> object:
    def insert_name(name: str) -> None:
        with Session.begin() as session:
            session.execute(insert(Effect), {'name': name})

    with concurrent.futures.ThreadPoolExecutor() as threads:
        list(threads.map(insert_name, [request.json['name']] * 3))
    return {}, 201


@app.post('/changed')
def changed() -> object:
    body = request.json
    body['name'] += '!'
    add(body['name'])
    if request.idempotency.attempt == 1:
        db.execute(text(CONFLICT))
    return {}, 201


@app.post('/form')
def form() -> object:
    if not request.json['name']:
        return '<form method="post">The name is missing. <input name="name"></form>'
    add(request.json['name'])
    return redirect('/thanks', 303)


@app.post('/upload')
def upload() -> object:
    content = request.files['file'].read()
    add(content.decode())
    return {'size': len(content)}, 201


@app.post('/job')
def job() -> object:
    name = request.json['name']
    add(name)

    def count() -> None:
        with worker.begin() as connection:
            connection.execute(text("INSERT INTO effects SELECT :name || ' ' || count(*) FROM effects WHERE name = :name"), {'name': name})

    request.idempotency.on_commit(count)
    return {}, 201


@app.post('/stream')
def stream() -> object:
    add(request.json['name'])

    def lines() -> Iterator[str]:
        for n in range(100):
            yield f'{n}\n'

    return Response(lines(), mimetype='text/plain')


@app.post('/idle')
def idle() -> object:
    return {}
