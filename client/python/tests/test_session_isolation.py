"""Code before the handler has chosen an isolation level for an SQLAlchemy session."""

import contextlib
from collections.abc import Callable
from typing import Any

import pytest
from database import effects
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import text
from sqlalchemy.util import greenlet_spawn

Start = Callable[..., Any]
Choose = Callable[[Any], object]
WRITE_LEVEL = text("INSERT INTO effects VALUES (current_setting('transaction_isolation'))")


def option(level: str) -> Choose:
    return lambda session: session.connection(execution_options={"isolation_level": level})


def statement(level: str) -> Choose:
    return lambda session: session.execute(text(f"set transaction isolation\nlevel {level}"))


each_way = pytest.mark.parametrize("way", [option, statement])


def with_open_session(start: Start, kind: str, choose: Choose, **options: Any) -> tuple[Any, Any]:
    """Returns a service, and a session that its authentication leaves open."""

    def prepare() -> str:
        choose(session)
        return "someone"

    def principal(request: object) -> object:
        return greenlet_spawn(prepare) if kind == "fastapi-async" else prepare()

    service = start(kind, principal=principal, **options)
    session = service.session()
    return service, session


def write_level(session: Any) -> None:
    session.execute(WRITE_LEVEL)
    session.commit()


@each_way
@pytest.mark.parametrize("level", ["SERIALIZABLE", "REPEATABLE READ"])
@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_session_with_a_stricter_level_than_the_request_is_refused(
    start: Start, kind: str, way: Callable[[str], Choose], level: str, caplog: Any
) -> None:
    service, session = with_open_session(start, kind, way(level))
    service.handle(lambda context: write_level(session))
    assert (service.post().status, effects()) == (500, [])
    assert "stricter isolation level" in caplog.text and "atomic: False" in caplog.text


def test_catching_the_refusal_does_not_hide_it(start: Start) -> None:
    service, session = with_open_session(start, "flask", option("SERIALIZABLE"))

    @service.handle
    def handler(context: Any) -> None:
        with contextlib.suppress(Exception):
            write_level(session)

    assert (service.post().status, effects()) == (500, [])


@each_way
@pytest.mark.parametrize("level", ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"])
def test_level_of_the_engine_serves_the_session(
    start: Start, way: Callable[[str], Choose], level: str
) -> None:
    engine_options = {"isolation_level": "SERIALIZABLE"}
    service, session = with_open_session(start, "flask", way(level), engine_options=engine_options)
    service.handle(lambda context: write_level(session))
    assert (service.post().status, effects()) == (201, ["serializable"])


@each_way
def test_session_that_the_handler_does_not_use_may_have_any_level(
    start: Start, way: Callable[[str], Choose]
) -> None:
    service, _ = with_open_session(start, "flask", way("SERIALIZABLE"))
    service.handle(lambda context: context.write("order"))
    assert (service.post().status, effects()) == (201, ["order"])


@each_way
def test_session_keeps_its_level_with_own_commits(
    start: Start, way: Callable[[str], Choose]
) -> None:
    service, session = with_open_session(start, "flask", way("SERIALIZABLE"), atomic=False)
    service.handle(lambda context: write_level(session))
    assert (service.post().status, effects()) == (201, ["serializable"])


@each_way
def test_session_keeps_its_level_between_steps(start: Start, way: Callable[[str], Choose]) -> None:
    service, session = with_open_session(start, "flask", way("SERIALIZABLE"))

    @service.handle_in_steps
    def handler(context: Any) -> Response:
        levels = []
        for name in "reserve", "finish":
            context.step(name, lambda: context.write(name))
            levels.append(session.execute(text("SHOW transaction_isolation")).scalar())
        return Response(201, text=" ".join(levels))

    assert service.post().text == "serializable serializable"


def test_level_from_before_a_step_leaves_later_transactions_alone(start: Start) -> None:
    service, session = with_open_session(start, "flask", option("REPEATABLE READ"))
    show = text("SHOW transaction_isolation")

    @service.handle_in_steps
    def handler(context: Any) -> Response:
        context.step("reserve", lambda: context.write("reserve"))
        session.commit()
        option("SERIALIZABLE")(session)
        chosen = session.execute(show).scalar()
        session.commit()
        return Response(201, text=f"{chosen}, {session.execute(show).scalar()}")

    assert service.post().text == "serializable, read committed"
