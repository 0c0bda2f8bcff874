"""The object db of Flask-SQLAlchemy has an engine for each of its binds."""

from __future__ import annotations

import os
import types
from collections.abc import Callable, Iterator
from typing import Any

import flask
import pytest
from database import new_key, sql
from flask_sqlalchemy import SQLAlchemy
from services import URL, numbers

from pg_idempotency.flask import idempotency

Shop = Callable[..., Any]


@pytest.fixture(params=["same database", "other database", "sqlite"])
def shop(request: Any, tmp_path: Any) -> Iterator[Shop]:
    """Returns a function that sets up an application, whose view calls work(shop)."""
    urls = {
        "same database": URL,
        "other database": f"{URL}/postgres",
        "sqlite": f"sqlite:///{tmp_path}/sales",
    }
    app, route = flask.Flask(__name__), f"/sales{next(numbers)}"
    app.config.update(SQLALCHEMY_DATABASE_URI=URL, SQLALCHEMY_BINDS={"sales": urls[request.param]})
    db = SQLAlchemy(app)

    class Sale(db.Model):
        __bind_key__ = "sales"
        id = db.Column(db.Integer, primary_key=True)

    def count() -> int:
        with app.app_context():
            return db.session.query(Sale).count()

    def set_up(work: Callable[[Any], object], status: int, atomic: bool = False) -> Any:
        idempotency(app, db, lambda request: "someone", atomic=atomic)
        key = {"Idempotency-Key": new_key()}
        shop = types.SimpleNamespace(app=app, db=db, Sale=Sale, count=count)
        shop.post = lambda: app.test_client().post(route, headers=key)

        @app.post(route)
        def view() -> Any:
            work(shop)
            return {}, status

        return shop

    with app.app_context():
        db.create_all()
    yield set_up
    with app.app_context():
        db.drop_all()
        for engine in db.engines.values():
            engine.dispose()


def sell(shop: Any) -> None:
    shop.db.session.add(shop.Sale())
    shop.db.session.commit()


def read(shop: Any) -> None:
    shop.db.session.query(shop.Sale).count()
    shop.db.session.commit()


def test_write_to_a_bind_marks(shop: Shop) -> None:
    shop = shop(sell, 500)
    assert ([shop.post().status_code for _ in range(2)], shop.count()) == ([500, 409], 1)


def test_read_from_a_bind_does_not_mark(shop: Shop) -> None:
    shop = shop(read, 500)
    assert [shop.post().status_code for _ in range(2)] == [500, 500]


@pytest.mark.parametrize("shop", ["same database", "other database"], indirect=True)
def test_write_to_a_bind_in_autocommit_mode_marks(shop: Shop) -> None:
    def work(shop: Any) -> None:
        engine = shop.db.engines["sales"].execution_options(isolation_level="AUTOCOMMIT")
        with engine.connect() as connection:
            connection.execute(shop.Sale.__table__.insert())

    shop = shop(work, 500)
    assert ([shop.post().status_code for _ in range(2)], shop.count()) == ([500, 409], 1)


@pytest.mark.parametrize("shop", ["other database"], indirect=True)
def test_full_server_of_a_bind_is_not_the_final_answer(shop: Shop, monkeypatch: Any) -> None:
    def work(shop: Any) -> None:
        shop.db.engines["sales"].dispose()
        with monkeypatch.context() as patch, pytest.raises(Exception, match="too many connections"):
            patch.setitem(os.environ, "PGUSER", "without_room")
            sell(shop)

    sql("CREATE ROLE without_room LOGIN CONNECTION LIMIT 0")
    shop = shop(work, 400)
    assert ["Idempotent-Replay" in shop.post().headers for _ in range(2)] == [False, False]


@pytest.mark.parametrize("has_begun", [False, True], ids=["in the view", "before the view"])
def test_one_transaction_names_a_bind_in_the_log(shop: Shop, has_begun: bool, caplog: Any) -> None:
    shop = shop(sell, 201, atomic=True)
    if has_begun:
        shop.app.before_request(lambda: shop.db.session.get(shop.Sale, 0))
    assert ([shop.post().status_code for _ in range(2)], shop.count()) == ([201, 201], 1)
    assert caplog.text.count("outside the transaction of the request") == 1
