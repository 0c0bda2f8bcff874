"""A replay has no cookies, so a form that changes only a session in a cookie has to run again."""

import flask
import pytest
from database import new_key
from sqlalchemy import create_engine
from werkzeug import Response

import pg_idempotency.flask

pytestmark = pytest.mark.usefixtures("own_database")


@pytest.fixture(params=[False, True], ids=["own commits", "one transaction"])
def app(request: pytest.FixtureRequest) -> flask.Flask:
    app = flask.Flask(__name__)
    app.secret_key = "a secret for the session's cookie"
    engine = create_engine("postgresql+psycopg2://")
    request.addfinalizer(engine.dispose)
    pg_idempotency.flask.idempotency(app, engine, principal=lambda _: 42, atomic=request.param)

    @app.post("/cart")
    def add_to_cart() -> Response:
        flask.session["cart"] = ["A-1"]
        return flask.redirect("/cart")

    @app.post("/contact")
    def send_email() -> Response:
        flask.request.idempotency.on_commit(lambda: None)
        return flask.redirect("/")

    return app


def test_second_click_fills_the_cart_if_the_first_response_is_lost(app: flask.Flask) -> None:
    form = {"idempotency_key": new_key()}
    app.test_client().post("/cart", data=form)
    browser = app.test_client()
    assert browser.post("/cart", data=form).status_code == 302
    with browser.session_transaction() as session:
        assert session.get("cart") == ["A-1"]


def test_email_in_a_hook_is_sent_once(app: flask.Flask) -> None:
    form = {"idempotency_key": new_key()}
    responses = [app.test_client().post("/contact", data=form) for _ in range(2)]
    assert [response.headers.get("Idempotent-Replay") for response in responses] == [None, "true"]
