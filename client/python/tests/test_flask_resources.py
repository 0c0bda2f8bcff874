"""The decorator idempotent in a resource of Flask-RESTful or Flask-RESTX.

A method of a resource returns data, which only the code above the decorator turns into a response.
"""

import functools
import json
import types
from collections.abc import Callable
from typing import Any

import flask
import flask_restful.fields
import flask_restx
import pytest
from database import effects, insert, new_key
from docstrings import example_of
from flask import g, request
from test_warnings import warnings_in

from pg_idempotency import in_steps
from pg_idempotency.flask import idempotent

ADA = {"Token": "ada"}
Method = Callable[..., Any]


@pytest.fixture(params=[flask_restful, flask_restx], ids=["RESTful", "RESTX"])
def library(request: pytest.FixtureRequest) -> Any:
    return request.param


@pytest.fixture
def service(start: Method) -> Any:
    return start_flask(start, atomic=False)


def start_flask(start: Method, atomic: bool) -> Any:
    return start("flask", principal=lambda _: None, atomic=atomic)


def token_required(method: Method, verified: list[str] | None = None) -> Method:
    """The decorator of the docstring. It adds each token that it accepts to the list."""

    def verify_token(request: flask.Request) -> str:
        token = request.headers.get("Token") or flask.abort(401)
        if verified is not None:
            verified.append(token)
        return token

    names = {"functools": functools, "g": g, "request": request, "idempotent": idempotent}
    names["verify_token"] = verify_token
    exec(example_of(idempotent), names)
    return names["token_required"](method)


def serve(service: Any, library: Any, post: Method, **members: object) -> None:
    resource = type("Orders", (library.Resource,), {"post": post, **members})
    library.Api(service.app).add_resource(resource, f"{service.path}/<name>")


def writing(service: Any, result: object) -> Method:
    def post(self: object, name: str) -> object:
        service.execute(insert(new_key()))
        return result

    return post


@pytest.mark.parametrize("result", [(7, 201), "OK", (None, 202, {"Order": "7"}), {"id": 7}])
def test_key_does_not_change_the_response(
    service: Any, library: Any, result: object, caplog: Any
) -> None:
    serve(service, library, writing(service, result), method_decorators=[token_required])
    key = new_key()
    responses = [service.post(one, headers=ADA) for one in (False, key, key)]
    plain, first, retry = [
        (one.status, one.headers["Content-Type"], one.headers.get("Order"), json.loads(one.text))
        for one in responses
    ]
    assert plain == first == retry
    assert [one.is_replay for one in responses] == [False, False, True]
    assert (len(effects()), warnings_in(caplog)) == (2, [])


def test_each_request_authenticates_once(service: Any, library: Any) -> None:
    verified: list[str] = []
    serve(service, library, token_required(writing(service, (7, 201)), verified))
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, True]
    assert not service.post(key, headers={"Token": "bob"}).is_replay
    assert service.post(key).status == 401
    assert verified == ["ada", "ada", "bob"]


def test_marshalling_above_the_decorator_gets_neither_a_replay_nor_a_refusal(
    service: Any, library: Any
) -> None:
    post = token_required(writing(service, (types.SimpleNamespace(id=7, secret="a"), 201)))
    serve(service, library, library.marshal_with({"id": library.fields.Integer})(post))
    key = new_key()
    responses = [service.post(key, headers=ADA) for _ in range(2)]
    assert [(one.status, json.loads(one.text)) for one in responses] == [(201, {"id": 7})] * 2
    assert service.post(key, b'{"a": 1}', headers=ADA).status == 422
    assert len(effects()) == 1


def test_decorator_that_catches_each_error_lets_a_replay_pass(service: Any, library: Any) -> None:
    def post(self: object, name: str) -> object:
        try:
            return token_required(writing(service, (7, 201)))(self, name)
        except BaseException:
            return "invalid token", 401

    serve(service, library, post)
    key = new_key()
    assert [service.post(key, headers=ADA).status for _ in range(2)] == [201, 201]


def test_resource_keeps_its_own_representation(service: Any, library: Any) -> None:
    def as_text(data: object, status: int, headers: object) -> flask.Response:
        return flask.Response(f"order {data}", status)

    post = token_required(writing(service, (7, 201)))
    serve(service, library, post, representations={"text/plain": as_text})
    key, headers = new_key(), {**ADA, "Accept": "text/plain"}
    assert [service.post(key, headers=headers).text for _ in range(2)] == ["order 7"] * 2


def test_abort_is_stored_as_the_library_renders_it(service: Any, library: Any) -> None:
    serve(service, library, token_required(lambda self, name: library.abort(422, message="no")))
    key = new_key()
    first, retry = [service.post(key, headers=ADA) for _ in range(2)]
    assert (first.status, json.loads(first.text)) == (422, {"message": "no"})
    assert (retry.is_replay, retry.text) == (True, first.text)


@pytest.mark.parametrize("atomic, status, rows", [(True, 500, 0), (False, 409, 1)])
def test_data_that_cannot_be_rendered_is_a_failure(
    start: Method, library: Any, atomic: bool, status: int, rows: int
) -> None:
    service, key = start_flask(start, atomic), new_key()
    serve(service, library, token_required(writing(service, object())))
    assert [service.post(key, headers=ADA).status for _ in range(2)] == [500, status]
    assert len(effects()) == rows


def test_one_transaction_commits_before_a_lock_above_it_ends(start: Method, library: Any) -> None:
    service = start_flask(start, atomic=True)
    visible: list[int] = []

    def post(self: object, name: str) -> object:
        result = token_required(writing(service, ({"id": 7}, 201)))(self, name)
        visible.append(len(effects()))
        return result

    serve(service, library, post)
    assert (service.post(headers=ADA).status, visible) == (201, [1])


def test_method_can_have_steps_and_hooks(service: Any, library: Any) -> None:
    hooks: list[str] = []

    def pay(self: object, name: str) -> object:
        request.idempotency.on_commit(lambda: hooks.append(name))
        request.idempotency.step("pay", lambda: service.execute(insert("pay")))
        return 7, 201

    serve(service, library, token_required(in_steps(pay)))
    key = new_key()
    assert [service.post(key, headers=ADA).is_replay for _ in range(2)] == [False, True]
    assert (effects(), hooks) == (["pay"], ["a"])
