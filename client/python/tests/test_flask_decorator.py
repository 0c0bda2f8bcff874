"""In Flask, the decorator idempotent claims the key after a decorator that authenticates."""

import functools
import types

import flask
import flask.views
import manual
import pytest
from database import effects, insert, new_key, sql
from flask import g, request
from sqlalchemy import Column, Text
from sqlalchemy.orm import Session, declarative_base
from test_warnings import warnings_in

from pg_idempotency import in_steps
from pg_idempotency.flask import idempotent

ADA = {"Token": "ada"}
keyed = idempotent(principal=lambda request: g.user_id)


def token_required(view):
    @functools.wraps(view)
    def checked(*arguments, **options):
        if request.headers.get("Token") not in ("ada", "bob"):
            flask.abort(401)
        g.user_id = request.headers["Token"]
        return view(*arguments, **options)

    return checked


def hidden(view):
    """A framework on top of Flask may have a view of its own that calls the application's."""
    return lambda name: view(name)


def not_yet_known(request):
    raise AssertionError("the principal of the application ran before the authentication")


@pytest.fixture(params=[True, False], ids=["one transaction", "own commits"])
def service(start, request):
    return start("flask", principal=not_yet_known, atomic=request.param)


def serve(service, view):
    service.app.add_url_rule(f"{service.path}/<name>", "view", view, methods=["POST"])


def order_of(service):
    def order(*_, **__):
        service.execute(insert(new_key()))
        return {"id": new_key()}, 201

    return order


def test_key_belongs_to_the_caller_that_the_decorator_above_has_found(service, caplog):
    serve(service, token_required(keyed(order_of(service))))
    key = new_key()
    first, retry = service.post(key, headers=ADA), service.post(key, headers=ADA)
    assert (first.status, retry.is_replay, retry.text) == (201, True, first.text)
    assert service.post(key).status == 401
    assert not service.post(key, headers={"Token": "bob"}).is_replay
    assert service.post(key, b'{"a": 1}', headers=ADA).status == 422
    assert service.post(False, headers=ADA).status == 201
    assert (len(effects()), warnings_in(caplog)) == (3, [])


def test_example_of_the_readme(service):
    example = manual.example("flask-decorator")
    # serve() adds the route, so the example's own route changes nothing.
    app = types.SimpleNamespace(post=lambda path: lambda view: view)
    names = {"app": app, "token_required": token_required, "idempotent": idempotent, "g": g}
    names["order"] = order_of(service)
    exec(example.replace("...", "return order()").replace("():", "(name):"), names)
    serve(service, names["create_order"])
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, True]


def test_method_of_a_class_can_have_the_decorator(service):
    class Orders(flask.views.MethodView):
        post = token_required(keyed(order_of(service)))

    serve(service, Orders.as_view("orders"))
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, True]


def test_view_can_be_a_coroutine_and_have_steps_and_hooks(service):
    hooks = []

    async def pay(name):
        request.idempotency.on_commit(lambda: hooks.append(name))
        return {"paid": request.idempotency.step("pay", lambda: service.execute(insert("pay")))}

    serve(service, token_required(keyed(in_steps(pay))))
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, True]
    assert (effects(), hooks) == (["pay"], ["a"])


def test_key_in_a_form_that_the_authentication_has_read(service):
    def principal(request):
        return request.form["user"]

    serve(service, idempotent(principal)(order_of(service)))
    form = f"user=ada&idempotency_key={new_key()}".encode(), "application/x-www-form-urlencoded"
    assert [service.post(False, *form).is_replay for _ in range(2)] == [False, True]


def test_without_a_caller_the_view_runs_as_without_a_key(start, caplog):
    service = start("flask")

    def refuse(name):
        service.execute(insert("failed login"))
        flask.abort(401)

    serve(service, idempotent(lambda request: None)(refuse))
    assert (service.post().status, effects()) == (401, ["failed login"])
    assert any("principal() returned None" in line for line in warnings_in(caplog))


@pytest.mark.parametrize("user", [None, "session"])
def test_hidden_decorator_claims_the_key_unless_the_application_has(start, user, caplog):
    service = start("flask", principal=lambda request: user)
    serve(service, hidden(token_required(keyed(order_of(service)))))
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, True]
    assert (len(effects()), warnings_in(caplog)) == (1, [])


@pytest.mark.parametrize("user, status, rows", [(None, 401, 0), ("ada", 201, 1)])
def test_required_key_needs_the_user_of_the_decorator(start, user, status, rows, caplog):
    service = start("flask", principal=lambda _: None, routes={"/**": {"key_required": True}})
    view = idempotent(lambda _: user)(lambda name: service.execute(insert(name)) or ({}, 201))
    serve(service, view)
    assert (service.post().status, len(effects())) == (status, rows)
    assert ["guest" in line for line in warnings_in(caplog)] == [True] * (user is None)


def test_second_view_gets_a_warning(start, caplog):
    service = start("flask", principal=lambda request: None)
    order = token_required(keyed(order_of(service)))
    serve(service, lambda name: order() and order())
    assert service.post(headers=ADA).status == 201
    assert ["second view" in line for line in warnings_in(caplog)] == [True]


def test_excluded_route_ignores_the_key(start):
    service = start("flask", routes={"/**": {"exclude": True}})
    serve(service, token_required(keyed(order_of(service))))
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, False]


def test_application_without_the_package_gets_a_warning(caplog):
    app = flask.Flask(__name__)
    app.post("/unprotected")(keyed(lambda: {}))
    response = app.test_client().post("/unprotected", headers={"Idempotency-Key": new_key()})
    assert response.status_code == 200
    assert ["needs a call" in line for line in warnings_in(caplog)] == [True]


@pytest.mark.parametrize("is_flushed", [True, False])
def test_commit_above_the_decorator_gives_no_success_without_its_write(start, caplog, is_flushed):
    class Effect(declarative_base()):
        __tablename__ = "effects"
        name = Column(Text, primary_key=True)

    service = start("flask", principal=lambda request: None)
    sql(insert("old"))

    @idempotent(principal=lambda request: "ada")
    def rename(session):
        session.get(Effect, "old").name = "new"
        if is_flushed:
            session.flush()
        return {}, 200

    def view(name):
        with Session(service.engine) as session:
            response = rename(session)
            session.commit()
            return response

    serve(service, view)
    key = new_key()
    statuses = [service.post(key).status, service.post(key).status]
    assert (statuses, effects()) == ([500, 500], ["old"])
    assert "idempotent above code that commits" in caplog.text
