from flask import Flask, abort, g, request
from pg_idempotency import install
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text

USERS = {'Bearer secret': 42}  # stands for your own users

engine = create_engine('postgresql+psycopg2:///shop')
with engine.begin() as connection:
    install(connection)  # the functions and tables, usually in a migration

app = Flask(__name__)
# principal says whose key it is, or returns None
Session = idempotency(app, engine, principal=lambda request: g.get('user_id'))


@app.before_request
def authenticate():
    g.user_id = USERS.get(request.headers.get('Authorization'))
    if g.user_id is None:
        abort(401)


@app.post('/orders')
def create_order():
    with Session.begin() as session:
        insert = text('INSERT INTO orders VALUES (:sku, :quantity)')
        session.execute(insert, request.json)
    return request.json, 201


app.run('127.0.0.1', 8080)
