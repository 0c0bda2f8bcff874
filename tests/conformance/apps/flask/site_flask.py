"""A site of Flask with the form of the README. Started by tests/conformance/forms.sh."""
from __future__ import annotations

import manual
from flask import Flask, redirect, render_template_string, request
from pg_idempotency.flask import idempotency
from sqlalchemy import create_engine, text
from werkzeug.wrappers import Response

FORM = manual.example('django-form').replace('{% csrf_token %}', '').replace('request.idempotency_field', 'idempotency_field()')

app = Flask(__name__)
Session = idempotency(app, create_engine('postgresql+psycopg2://'), principal=lambda request: 42)


@app.get('/form')
def form() -> str:
    return render_template_string(FORM)


@app.post('/form')
def save() -> Response:
    with Session.begin() as session:
        session.execute(text('INSERT INTO records VALUES (:sku)'), {'sku': request.form['sku']})
    return redirect('/thanks')


@app.get('/thanks')
def thanks() -> str:
    return 'Thank you.'
