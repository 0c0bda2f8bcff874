"""Databases and drivers that the package cannot use."""

import subprocess
import sys

import flask
import psycopg2.pool
import pytest
import sqlalchemy
from conftest import ROOT
from database import DATABASE, effects, insert, new_key, sql
from django.db import ConnectionHandler, connection, connections
from services import URL

import pg_idempotency.fastapi
import pg_idempotency.flask


@pytest.fixture(scope="module")
def empty_database(server):
    sql("CREATE DATABASE empty")
    return "empty"


def command_of(kind):
    return "manage.py migrate" if kind == "django" else "pg_idempotency.install("


def test_empty_database_gets_the_command(start, kind, empty_database, monkeypatch, caplog):
    monkeypatch.setenv("PGDATABASE", empty_database)
    monkeypatch.setitem(connection.settings_dict, "NAME", empty_database)
    service = start(kind)
    service.handle(lambda context: None)
    assert (service.post().status, service.runs) == (500, 0)
    assert any("missing" in line and command_of(kind) in line for line in caplog.messages)


@pytest.mark.parametrize(
    "thing, name", [("FUNCTION", "idempotency_open"), ("TABLE", "idempotency_keys")]
)
def test_incomplete_database_gets_the_command(service, kind, caplog, thing, name):
    service.handle(lambda context: None)
    sql(f"ALTER {thing} {name} RENAME TO renamed")
    try:
        assert (service.post().status, service.runs) == (500, 0)
    finally:
        sql(f"ALTER {thing} renamed RENAME TO {name}")
    assert any(command_of(kind) in line for line in caplog.messages)


@pytest.mark.parametrize(
    "install",
    [
        lambda pool: pg_idempotency.flask.idempotency(flask.Flask(__name__), pool, str),
        lambda pool: pg_idempotency.fastapi.idempotency(pool, str),
    ],
    ids=["flask", "fastapi"],
)
def test_pool_of_a_driver_is_refused_by_name(install):
    with pytest.raises(TypeError, match="psycopg2.pool.SimpleConnectionPool.*Engine"):
        install(psycopg2.pool.SimpleConnectionPool(0, 1, dbname=DATABASE))


@pytest.fixture
def on_sqlite(start, kind, monkeypatch):
    if kind != "django":
        return start(kind, engine_options={"url": "sqlite://"})
    sqlite = ConnectionHandler(
        {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
    )
    monkeypatch.setattr(connections._connections, "default", sqlite["default"], raising=False)
    return start(kind)


@pytest.mark.parametrize("kind", ["django", "flask", "fastapi"])
def test_key_on_another_database_system_is_refused_by_name(on_sqlite, caplog):
    @on_sqlite.handle
    def handler(context):
        assert context.execute("SELECT 1") == 1

    assert [on_sqlite.post(key).status for key in (False, True)] == [201, 500]
    assert "needs PostgreSQL, and this database is sqlite" in caplog.text
    assert "rule exclude" in caplog.text


WITHOUT_GREENLET = """
import sys
sys.modules["greenlet"] = None
import fastapi, pg_idempotency.fastapi, sqlalchemy
pg_idempotency.fastapi.protect(fastapi.FastAPI(), sqlalchemy.create_engine("sqlite://"), str)
assert "sqlalchemy.ext.asyncio" not in sys.modules  # SQLAlchemy 2.1 cannot import it then
"""


def test_synchronous_engine_needs_no_greenlet():
    subprocess.run([sys.executable, "-c", WITHOUT_GREENLET], cwd=ROOT / "client/python", check=True)


class Extension:
    """Like Flask-SQLAlchemy, it has an engine only inside of an application context."""

    def init_app(self, app):
        app.extensions["sqlalchemy"] = sqlalchemy.create_engine(
            URL, poolclass=sqlalchemy.pool.NullPool
        )

    @property
    def engine(self):
        return flask.current_app.extensions["sqlalchemy"]


def test_flask_takes_the_engine_of_its_extension():
    app, db = flask.Flask(__name__), Extension()
    db.init_app(app)
    pg_idempotency.flask.idempotency(app, db, lambda request: "someone")

    @app.post("/orders")
    def create_order():
        with db.engine.begin() as lent:
            lent.exec_driver_sql(insert("order"))
        return {}, 201

    headers = {"Idempotency-Key": new_key()}
    statuses = [app.test_client().post("/orders", headers=headers).status_code for _ in range(2)]
    assert (statuses, effects()) == ([201, 201], ["order"])
