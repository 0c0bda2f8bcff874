"""Views of Flask that do something unusual."""

import pytest
import sqlalchemy
from database import new_key, sql, take_effects
from flask import Flask, abort, redirect, request
from sqlalchemy import create_engine, text
from sqlalchemy.orm import scoped_session, sessionmaker

import pg_idempotency.flask

INSERT = "INSERT INTO effects VALUES (:name)"
handled = []

flask_app = Flask(__name__)
flask_engine = create_engine("postgresql+psycopg2://")
Session = pg_idempotency.flask.idempotency(
    flask_app, flask_engine, principal=lambda request: "someone", atomic=True
)
scoped = scoped_session(sessionmaker(flask_engine))  # one that the package did not make


@flask_app.before_request
def read():
    if request.mimetype != "multipart/form-data":
        request.form.get("csrf_token")
    scoped.execute(text("SELECT 1"))  # leaves a transaction open


@flask_app.teardown_appcontext
def remove(_):
    scoped.remove()


@flask_app.post("/<kind>")
def flask_view(kind):
    handled.append(kind)
    if kind == "abort":
        abort(409, "This is sold out.")
    if kind == "upload":
        return {"content": request.files["file"].read().decode()}
    if kind == "autocommit":
        with flask_engine.connect() as core:
            core.execute(text(INSERT), {"name": "committed"})
        return {}
    if kind in ("overlap", "read"):
        with Session() as outer:
            outer.execute(
                text("SELECT 1" if kind == "read" else INSERT),
                {} if kind == "read" else {"name": "undone"},
            )
            with Session.begin() as inner:
                inner.execute(text(INSERT), {"name": "inner"})
        return {}
    with flask_engine.begin() as core:
        core.execute(text(INSERT), {"name": "core"})
    scoped.execute(text(INSERT), {"name": "scoped"})
    scoped.commit()
    return redirect("/") if kind == "form" else ({}, 404 if kind == "missing" else 201)


@pytest.fixture(scope="module", autouse=True)
def principal(own_database):
    sql("INSERT INTO principals VALUES (idempotency_key('user', 'someone')) ON CONFLICT DO NOTHING")


def flask_post(kind, key=None):
    handled.clear()
    return flask_app.test_client().post(
        f"/{kind}", json={}, headers={"Idempotency-Key": key} if key else {}
    )


def test_flask_every_session_of_the_engine_takes_part():
    for kind, key, status, expected in [
        ("order", new_key(), 201, ["core", "scoped"]),
        ("missing", new_key(), 404, []),
        ("order", None, 201, ["core", "scoped"]),
        ("form", None, 302, ["core", "scoped"]),
        ("missing", None, 404, ["core", "scoped"]),
    ]:
        assert flask_post(kind, key).status_code == status, kind
        assert take_effects() == expected, kind
        assert len(handled) == 1
    assert flask_engine.pool.checkedout() == 0


def test_flask_lost_work_of_a_session_is_an_error():
    assert flask_post("overlap", new_key()).status_code == 500 and not take_effects()
    assert flask_post("read", new_key()).status_code == 200 and take_effects() == ["inner"]


def test_flask_error_page_becomes_a_problem():
    key = new_key()
    first, retry = flask_post("abort", key), flask_post("abort", key)
    assert (
        first.status_code == 409
        and (first.json["code"], first.json["detail"]) == ("conflict", "This is sold out.")
        and first.data == retry.data
        and not handled
    )


def test_flask_statement_that_commits_itself():
    for key in new_key(), None:
        assert flask_post("autocommit", key).status_code == 200
        assert take_effects() == (["committed"] if sqlalchemy.__version__ < "2" else [])


def test_flask_upload_in_format_1_is_replayed():
    key = new_key()
    body = (
        b'--x\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\nnew\r\n--x--\r\n'
    )
    sql(
        "SELECT idempotency_begin_request(idempotency_key('user', 'someone'), %s, 'upload',"
        " idempotency_fingerprint('POST', '/upload', %s)),\n"
        "           idempotency_end_request(idempotency_key('user', 'someone'), %s, 200,"
        """ '{"content": "old"}')""",
        key,
        body,
        key,
    )
    headers = {"Idempotency-Key": key, "Content-Type": "multipart/form-data; boundary=x"}
    assert flask_app.test_client().post("/upload", data=body, headers=headers).json == {
        "content": "old"
    }
    assert (
        flask_app.test_client()
        .post("/upload", data=body.replace(b"new", b"another"), headers=headers)
        .status_code
        == 422
    )


def test_flask_form_that_was_read_before():
    key = new_key()
    assert [
        flask_app.test_client()
        .post("/order", data={"read": text}, headers={"Idempotency-Key": key})
        .status_code
        for text in "aab"
    ] == [201, 201, 422]
    assert take_effects() == ["core", "scoped"]


def test_flask_without_a_transaction(caplog):
    app = Flask("without")
    engine = create_engine("postgresql+psycopg2://")
    Session = pg_idempotency.flask.idempotency(app, engine, principal=lambda request: None)

    @app.post("/")
    def refuse():
        with Session.begin() as session:
            session.execute(text(INSERT), {"name": "kept"})
        abort(409)

    assert app.test_client().post(
        "/", headers={"Idempotency-Key": new_key()}
    ).status_code == 409 and take_effects() == ["kept"]
    assert "POST / got an Idempotency-Key, which has no effect" in caplog.text
