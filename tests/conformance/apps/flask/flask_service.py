"""The orders API on Flask with SQLAlchemy on psycopg 2. Started by tests/conformance/run.sh with gunicorn."""
import hashlib
import secrets

from flask import Flask, g, jsonify, request
from sqlalchemy import create_engine, select, text
from sqlalchemy.orm import scoped_session
from werkzeug.exceptions import HTTPException

import rules
from models import Note, Order, Principal, Token
from pg_idempotency.flask import idempotency

app = Flask(__name__)
engine = create_engine('postgresql+psycopg2://', pool_size=32)
Session = idempotency(app, engine, principal=lambda request: None if request.endpoint == 'create_note' else g.user.id)
session = scoped_session(Session)


@app.before_request
def authenticate():
    if (request.content_length or 0) > rules.BODY_LIMIT:
        raise rules.Problem(413, 'content_too_large', 'The body is too large.')
    g.user = session.get(Principal, rules.bearer_of(request.headers.get('Authorization')))
    if g.user is None and request.endpoint != 'health':
        raise rules.Problem(401, 'unauthorized', 'Send Authorization: Bearer with the id of a principal.')


@app.teardown_appcontext
def end_session(_):
    session.remove()


def find_order(order_id):
    order = session.scalars(select(Order).filter_by(id=rules.uuid_of(order_id), principal_id=g.user.id).with_for_update()).first()
    if order is None:
        raise rules.not_found()
    return order


@app.get('/api/v1/orders')
def list_orders():
    query = select(Order).filter_by(principal_id=g.user.id).order_by(Order.created_at, Order.id)
    return {'orders': [order.document() for order in session.scalars(query)]}


@app.post('/api/v1/orders')
def create_order():
    values = rules.order_of(request.content_type, request.data)
    rules.check_stock(values['sku'])
    order = Order(principal_id=g.user.id, **values)
    session.add(order)
    session.flush()
    statement = rules.demo_statement(request.headers.get('Demo-Behaviour'), request.idempotency.attempt)
    if statement:
        session.execute(text(statement))
    session.commit()
    return order.document(), 201


@app.put('/api/v1/orders/<order_id>')
def replace_order(order_id):
    values = rules.order_of(request.content_type, request.data)
    if_match = request.headers.get('If-Match')
    rules.require_if_match(if_match)
    order = find_order(order_id)
    rules.check_version(if_match, order.version)
    order.sku, order.quantity, order.version = values['sku'], values['quantity'], order.version + 1
    session.commit()
    return order.document()


@app.delete('/api/v1/orders/<order_id>')
def delete_order(order_id):
    session.delete(find_order(order_id))
    session.commit()
    return '', 204


@app.post('/api/v1/tokens')
def create_token():
    secret = secrets.token_hex()
    token = Token(principal_id=g.user.id, secret_sha256=hashlib.sha256(secret.encode()).digest())
    session.add(token)
    session.commit()
    request.idempotency.one_time_secret()
    return {'id': token.id, 'secret': secret}, 201


@app.post('/api/v1/notes')
def create_note():
    text = rules.object_of(request.content_type, request.data).get('text')
    if not isinstance(text, str):
        raise rules.invalid('#/text')
    note = Note(principal_id=g.user.id, text=text)
    session.add(note)
    session.commit()
    return {'id': note.id, 'text': note.text}, 201


@app.get('/health')
def health():
    return {'status': 'ok'}


@app.errorhandler(rules.Problem)
def problem(error):
    response = jsonify(error.document(request.headers['Correlation-Id']))
    response.status_code, response.content_type = error.status, 'application/problem+json'
    return response


@app.errorhandler(HTTPException)
def http_problem(error):
    codes = {404: 'not_found', 405: 'method_not_allowed', 413: 'content_too_large'}
    response = problem(rules.Problem(error.code, codes.get(error.code, 'error'), error.description))
    for name, value in error.get_headers():
        if name == 'Allow':
            response.headers[name] = ', '.join(sorted(set(error.valid_methods) - {'OPTIONS'}))
    return response


app.wsgi_app = rules.Gateway(app.wsgi_app)
