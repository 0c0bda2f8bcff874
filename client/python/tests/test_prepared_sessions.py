"""Code before the package has chosen a tenant on a connection of Django or a session of SQLAlchemy.

The conformance program has the rules for a middleware of Django.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import flask
import pytest
from database import effects, insert, new_key, sql
from django.db import connection
from own_commits import Pause
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import text
from sqlalchemy.util import greenlet_spawn

from pg_idempotency._exchange.turns import Turns

Start = Callable[..., Any]
SETTINGS = [
    "SET search_path = acme, public",
    "SET LOCAL search_path = acme, public",
    "SELECT set_config('search_path', :path, true)",
]


@pytest.fixture(scope="module", autouse=True)
def schema(own_database: None) -> None:
    sql("CREATE SCHEMA acme; CREATE TABLE acme.effects (name text)")


def take_effects_of_tenant() -> list[str]:
    return sql("DELETE FROM acme.effects RETURNING name")


def with_prepared_session(start: Start, kind: str, setting: str) -> tuple[Any, Any]:
    """Returns a service, and a session on which it runs the setting before each claim."""

    def prepare() -> str:
        with service.engine.connect():  # the next connection of the pool is another one
            session.execute(text(setting), {"path": "acme, public"})
        return "someone"

    is_async = kind == "fastapi-async"
    service = start(kind, principal=lambda _: greenlet_spawn(prepare) if is_async else prepare())
    session = service.session()
    return service, session


def write(session: Any, name: str) -> None:
    session.execute(text(insert(name)))
    session.commit()


@pytest.mark.parametrize("setting", SETTINGS)
@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_session_keeps_its_tenant(start: Start, kind: str, setting: str) -> None:
    service, session = with_prepared_session(start, kind, setting)
    service.handle(lambda context: write(session, "order"))
    assert (service.post().status, take_effects_of_tenant(), effects()) == (201, ["order"], [])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_local_setting_ends_where_the_handler_commits(start: Start, kind: str) -> None:
    service, session = with_prepared_session(start, kind, SETTINGS[1])
    service.handle(lambda context: write(session, "first") or write(session, "second"))
    assert service.post().status == 201
    assert (take_effects_of_tenant(), effects()) == (["first"], ["second"])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_session_keeps_its_tenant_in_and_between_steps(start: Start, kind: str) -> None:
    service, session = with_prepared_session(start, kind, SETTINGS[1])

    @service.handle_in_steps
    def handler(context: Any) -> Response:
        context.step("reserve", lambda: write(session, "reserved"))
        count = session.execute(text("SELECT count(*) FROM effects")).scalar()
        context.step("finish", lambda: write(session, "finished"))
        return Response(201, text=str(count))

    assert service.post().text == "1"
    assert (take_effects_of_tenant(), effects()) == (["reserved", "finished"], [])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_tenant_does_not_outlive_its_request(start: Start, kind: str) -> None:
    service, session = with_prepared_session(start, kind, SETTINGS[1])
    service.handle(lambda context: write(session, f"run {service.runs}"))
    assert [service.post(key).status for key in (True, False)] == [201, 201]
    assert (take_effects_of_tenant(), effects()) == (["run 1"], ["run 2"])


def test_function_that_may_have_set_a_tenant_is_named(start: Start, caplog: Any) -> None:
    sql("CREATE FUNCTION enter(text) RETURNS text RETURN set_config('search_path', $1, true)")
    service, session = with_prepared_session(start, "flask", "SELECT enter(:path)")
    service.handle(lambda context: write(session, "order"))
    assert service.post().status == 201
    assert "enter() was called in a session" in caplog.text


@pytest.mark.parametrize("statement, is_kept", [(SETTINGS[0], True), ("TABLE effects", False)])
def test_django_keeps_a_connection_only_if_the_authentication_has_prepared_it(
    start: Start, statement: str, is_kept: bool
) -> None:
    def principal(request: object) -> str:
        connection.cursor().execute(statement)
        return "someone"

    service = start("django", principal=principal)

    @service.handle_in_steps
    def handler(context: Any) -> None:
        assert (connection.connection is not None) == is_kept
        context.step("reserve", lambda: context.write("order"))

    assert service.post(new_key()).status == 201
    assert take_effects_of_tenant() == (["order"] if is_kept else [])


def test_waiting_retry_with_own_commits_keeps_its_session(start: Start, monkeypatch: Any) -> None:
    """The tenant comes from a function, which the package cannot repeat."""
    sql("CREATE FUNCTION choose() RETURNS text RETURN set_config('search_path', 'acme', true)")
    service, key, pause = start("flask", atomic=False), new_key(), Pause()

    @service.app.before_request
    def prepare() -> None:
        flask.g.session = service.session()
        flask.g.session.execute(text("SELECT choose()"))

    @service.handle
    def handler(context: Any) -> Response:
        if service.runs == 1:
            pause()
            flask.g.session.close()
            return Response(429)
        write(flask.g.session, "order")
        return Response(201)

    wait_for_turn = Turns.wait_for_turn
    monkeypatch.setattr(
        Turns, "wait_for_turn", lambda *arguments: pause.is_over.set() or wait_for_turn(*arguments)
    )
    with pause.during(lambda: service.post(key)):
        assert service.post(key).status == 201
    assert (take_effects_of_tenant(), effects()) == (["order"], [])
