"""A service with one keyed route. Clients can retry POST /orders, and get one order and one response."""
from flask import Flask, abort, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

app = Flask(__name__)
Session = idempotency(app, create_engine('postgresql:///shop'), principal=lambda request: 'the only user', transaction_without_key=False)


@app.before_request
def authenticate():
    if request.headers.get('Authorization') != 'Bearer secret':
        abort(401)


@app.post('/orders')
def create_order():
    with Session.begin() as session:
        session.execute(text('INSERT INTO orders VALUES (:sku, :quantity)'), request.json)
    return request.json, 201


app.run('127.0.0.1', 8080)
