"""idempotency() gives templates the hidden field, and leaves their options to the application."""

from __future__ import annotations

import flask
import jinja2
import pytest
import sqlalchemy
from services import URL

from pg_idempotency.flask import idempotency

TEMPLATES = {
    "greeting.j2": "{{ name }}",
    "macros.j2": "{% macro form() %}{{ idempotency_field() }}{% endmacro %}",
    "page.j2": "{% import 'macros.j2' as macros %}{{ macros.form() }}",
}


@pytest.fixture
def app() -> flask.Flask:
    app = flask.Flask(__name__)
    app.jinja_loader = jinja2.DictLoader(TEMPLATES)
    return app


def protect(app: flask.Flask) -> None:
    idempotency(app, sqlalchemy.create_engine(URL), lambda request: "someone")


def test_options_that_are_set_afterwards_count(app: flask.Flask) -> None:
    protect(app)
    app.jinja_options = {"autoescape": True}
    app.config["TEMPLATES_AUTO_RELOAD"] = True
    with app.app_context():
        assert flask.render_template("greeting.j2", name="<b>") == "&lt;b&gt;"
    assert app.jinja_env.auto_reload


@pytest.mark.parametrize("has_environment", [False, True])
def test_imported_macro_has_the_hidden_field(app: flask.Flask, has_environment: bool) -> None:
    if has_environment:
        app.add_template_filter(str.upper)
    protect(app)
    with app.app_context():
        assert 'name="idempotency_key"' in flask.render_template("page.j2")
