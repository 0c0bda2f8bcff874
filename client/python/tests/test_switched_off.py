"""Handlers in steps on an excluded route, and without the package."""

from __future__ import annotations

import contextlib
from typing import Any

import django.db
import django.test
import fastapi
import flask
import pytest
from database import effects, fail_with, new_key, stored_keys
from django.template import Context, Engine
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import text

OFF = {"/**": {"exclude": True}}


@pytest.fixture
def service(start: Any, kind: str) -> Any:
    return start(kind, routes=OFF)


def test_each_step_runs_in_each_request(service: Any, keyed: bool, caplog: Any) -> None:
    results, keys = [], set()

    @service.handle_in_steps
    def handler(context: Any) -> None:
        keys.add(context.idempotency.key("charge"))
        for name in "reserve", "finish":
            results.append(context.step(name, lambda: (context.write(new_key()), name)))

    key = keyed and new_key()
    assert [service.post(key).status for _ in range(2)] == [201, 201]
    assert results == [[None, "reserve"], [None, "finish"]] * 2  # as JSON gives them back
    assert (len(effects()), len(keys), stored_keys(), caplog.messages) == (4, 2, 0, [])


def test_each_step_is_one_transaction_with_its_hooks(service: Any) -> None:
    seen = []

    @service.handle_in_steps
    def handler(context: Any) -> None:
        def work(name: str) -> None:
            context.write(name)
            context.on_commit(lambda: seen.append((name, effects())))
            if name == "fails":
                raise LookupError("sold out")

        context.on_commit(lambda: seen.append("request"))
        with contextlib.suppress(LookupError):
            context.step("first", lambda: work("fails"))
        context.step("second", lambda: work("works"))

    assert (service.post().status, seen) == (201, [("works", ["works"]), "request"])


def test_step_stays_after_an_error_response(service: Any) -> None:
    @service.handle_in_steps
    def handler(context: Any) -> Response:
        context.step("reserve", lambda: context.write("reserved"))
        return Response(422)

    assert (service.post().status, effects()) == (422, ["reserved"])


def test_step_goes_on_after_an_error_that_it_catches(service: Any) -> None:
    @service.handle_in_steps
    def handler(context: Any) -> None:
        def reserve() -> None:
            context.write("before")
            with contextlib.suppress(Exception):
                context.execute(fail_with("check_violation"))
            context.write("later")

        context.step("reserve", reserve)

    assert (service.post().status, effects()) == (201, ["before", "later"])


def test_hook_of_an_inner_step_runs_after_the_commit(service: Any) -> None:
    seen = []

    @service.handle_in_steps
    def handler(context: Any) -> None:
        def inner() -> None:
            context.write("inner")
            context.on_commit(lambda: seen.append(effects()))

        context.step("outer", lambda: context.step("inner", inner))

    assert (service.post().status, seen) == (201, [["inner"]])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_step_commits_a_session_that_is_open(service: Any) -> None:
    @service.handle_in_steps
    def handler(context: Any) -> None:
        with service.session() as session:
            session.execute(text("INSERT INTO effects VALUES ('audit')"))
            context.step("reserve", lambda: context.write("reserved"))

    assert (service.post().status, effects()) == (201, ["audit", "reserved"])


def test_steps_need_none_of_our_functions(service: Any, server_log: Any) -> None:
    service.handle_in_steps(lambda context: context.step("only", lambda: context.write("order")))
    assert service.post().status == 201
    statements = [line for line in server_log().splitlines() if "SAVEPOINT" not in line]
    assert any("INSERT INTO effects" in line for line in server_log().splitlines())
    assert [line for line in statements if "idempotency_" in line] == []


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_step_is_one_transaction_on_sqlite(
    start: Any, kind: str, monkeypatch: Any, tmp_path: Any
) -> None:
    file, counts = str(tmp_path / "shop"), []
    if kind == "django":
        settings = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": file}}
        sqlite = django.db.ConnectionHandler(settings)["default"]
        monkeypatch.setattr(django.db.connections._connections, "default", sqlite, raising=False)
        service = start(kind, routes=OFF)
    else:
        service = start(kind, routes=OFF, engine_options={"url": f"sqlite:///{file}"})

    @service.handle_in_steps
    def handler(context: Any) -> None:
        context.execute("CREATE TABLE effects (name text)")
        context.step("works", lambda: context.write("kept"))
        with contextlib.suppress(ZeroDivisionError):
            context.step("fails", lambda: context.write("undone") or 1 / 0)
        counts.append(context.execute("SELECT count(*) FROM effects"))

    assert (service.post().status, counts) == (201, [1])


@pytest.mark.parametrize(
    "unmet",
    [
        django.test.RequestFactory().post("/"),
        flask.Request.from_values(method="POST"),
        fastapi.Request({"type": "http"}),
    ],
    ids=["Django", "Flask", "FastAPI"],
)
def test_request_that_has_not_met_the_package_lacks_the_attribute(unmet: Any) -> None:
    assert not hasattr(unmet, "idempotency")
    # Django's templates pass an AttributeError on if dir() has the name.
    template = Engine().from_string('{{ request.idempotency.attempt|default:"none" }}')
    assert template.render(Context({"request": unmet})) == "none"
