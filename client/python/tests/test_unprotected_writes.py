"""The log names each write with a key that succeeds without protection."""

from __future__ import annotations

import contextlib
import functools
import io
import types
import uuid
from collections.abc import Callable
from typing import Any

import django.db
import django.http
import django.test
import fastapi
import flask
import manual
import pytest
from database import effects, insert, new_key
from docstrings import example_of
from fastapi.responses import JSONResponse
from rest_framework.authentication import BaseAuthentication
from rest_framework.views import APIView
from services import Response
from test_warnings import warnings_in
from werkzeug.middleware.dispatcher import DispatcherMiddleware
from werkzeug.test import EnvironBuilder

import pg_idempotency._base.log
import pg_idempotency.django
import pg_idempotency.fastapi
import pg_idempotency.flask

Start = Callable[..., Any]
LATE, VISITOR, NEVER_MET, PARTIAL = "only after", "returned None", "never met", "only a part"
REMEDIES = {"django": "@idempotent(", "flask": "idempotent(principal)(view)", "fastapi": "Depends("}
ADA = {"Token": "ada"}


@pytest.fixture(autouse=True)
def nothing_logged_yet(monkeypatch: Any) -> None:
    monkeypatch.setattr(pg_idempotency._base.log, "_warned", {})


def kinds_in(caplog: Any) -> list[str]:
    words = LATE, VISITOR, NEVER_MET, PARTIAL
    return [next((one for one in words if one in line), line) for line in warnings_in(caplog)]


def write(context: Any) -> None:
    context.write(new_key())


def replays(service: Any, **options: Any) -> list[bool]:
    key = new_key()
    responses = [service.post(key, **options) for _ in range(2)]
    assert all(one.status < 300 for one in responses), responses
    return [one.is_replay for one in responses]


class LateUsers:
    """A principal that knows the user of a header only once the handler has run."""

    def __init__(self, status: int = 201) -> None:
        self.questions = 0
        self._status = status

    def __call__(self, request: Any) -> object:
        self.questions += 1
        return getattr(request, "late_user", None) or request.headers.get("Session")

    def handler(self, context: Any) -> Response:
        context.request.late_user = context.request.headers.get("Token")
        write(context)
        return Response(self._status)


def test_late_user_gets_one_warning_after_sessions_and_visitors(
    start: Start, kind: str, caplog: Any
) -> None:
    users = LateUsers()
    service = start(kind, principal=users, atomic=False)
    service.handle(users.handler)
    assert replays(service, headers={"Session": "bob"}) == [False, True]
    assert (service.post().status, kinds_in(caplog)) == (201, [VISITOR])
    assert replays(service, headers=ADA) == [False, False]
    assert kinds_in(caplog) == [VISITOR, LATE]
    assert REMEDIES[kind.partition("-")[0]] in warnings_in(caplog)[1]


def test_late_user_is_never_called_a_visitor_and_ends_the_second_question(
    start: Start, kind: str, caplog: Any
) -> None:
    users = LateUsers()
    service = start(kind, principal=users)
    service.handle(users.handler)
    assert replays(service, headers=ADA) == [False, False]
    assert (users.questions, kinds_in(caplog)) == (3, [LATE])


@pytest.mark.parametrize(
    "status, key, rules, questions",
    [(422, True, {}, 1), (201, False, {}, 0), (201, True, {"exclude": True}, 0)],
    ids=["error", "no key", "excluded"],
)
def test_only_an_unprotected_success_gets_a_second_question(
    start: Start, kind: str, status: int, key: bool, rules: Any, questions: int, caplog: Any
) -> None:
    users = LateUsers(status)
    service = start(kind, principal=users, routes={"/**": rules})
    service.handle(users.handler)
    assert (service.post(key, headers=ADA).status, users.questions) == (status, questions)
    assert LATE not in kinds_in(caplog)


@pytest.mark.parametrize("second_answer", [lambda: 1 / 0, object], ids=["error", "no id"])
def test_bad_second_answer_leaves_the_response_alone(
    start: Start, kind: str, second_answer: Any, caplog: Any
) -> None:
    answers = [second_answer, lambda: None]
    service = start(kind, principal=lambda request: answers.pop()())
    service.handle(write)
    assert (service.post().status, len(effects()), answers) == (201, 1, [])
    assert (kinds_in(caplog), len(caplog.records)) == ([VISITOR], 1)


def test_dependency_of_fastapi_gets_no_second_question(start: Start, caplog: Any) -> None:
    calls: list[None] = []
    service = start("fastapi", principal=fastapi.Depends(lambda: calls.append(None)))
    service.handle(write)
    assert (service.post().status, len(calls), kinds_in(caplog)) == (201, 1, [VISITOR])


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_decorator_above_the_authentication_has_a_late_user(
    start: Start, kind: str, caplog: Any
) -> None:
    users, service = LateUsers(), start(kind)
    service.add_route(users.handler, getattr(pg_idempotency, kind).idempotent(users))
    assert (replays(service, headers=ADA), kinds_in(caplog)) == ([False, False], [LATE])


@pytest.mark.parametrize("has_own_principal", [False, True])
def test_rest_framework_has_a_late_user_only_if_we_did_not_run_its_authentication(
    start: Start, has_own_principal: bool, caplog: Any
) -> None:
    calls = []

    class Tokens(BaseAuthentication):
        def authenticate(self, request: Any) -> Any:
            calls.append(request)
            return (types.SimpleNamespace(pk=7), None) if has_own_principal else None

    class Orders(APIView):
        authentication_classes = [Tokens]

        def post(self, request: Any, name: str) -> Any:
            return django.http.JsonResponse({}, status=201)

    def decorate(view: Any) -> Any:
        orders = Orders.as_view()
        orders.service = view.service
        return orders

    def of_request(request: Any) -> object:
        return request.user.pk if hasattr(request, "user") else None

    service = start("django", principal=of_request if has_own_principal else None)
    service.add_route(write, decorate)
    assert (service.post().status, len(calls)) == (201, 1)
    (line,) = warnings_in(caplog)
    assert (LATE if has_own_principal else "anonymous request") in line


def test_docstring_covers_all_views_of_a_decorator_of_flask(start: Start, caplog: Any) -> None:
    names = {"idempotent": pg_idempotency.flask.idempotent, "functools": functools, **vars(flask)}
    names["verify_token"] = lambda request: request.headers["Token"]
    exec(example_of(pg_idempotency.flask.idempotent), names)
    service = start("flask", principal=lambda request: None, atomic=False)
    service.add_route(write, names["token_required"])
    assert (replays(service, headers=ADA), warnings_in(caplog)) == ([False, True], [])


@pytest.mark.parametrize(
    "token, session, is_replay",
    [
        ("ada", None, True),
        ("disabled", None, False),
        ("refresh", None, False),
        ("forged", None, False),
        ("forged", "bob", True),
    ],
)
def test_readme_verifies_a_token_in_the_principal_of_flask(
    start: Start, token: str, session: str | None, is_replay: bool
) -> None:
    claims = {name: {"sub": name, "type": "access"} for name in ("ada", "disabled")}
    claims["refresh"] = {"sub": "ada", "type": "refresh"}
    names: dict[str, Any] = {"decode_token": claims.__getitem__, "PyJWTError": KeyError}
    # An application can override get_id() to end sessions, so here it changes with each call.
    user = types.SimpleNamespace(get_id=lambda: session and uuid.uuid4().hex)
    if session:
        user.id = session  # the anonymous user of Flask-Login has no id
    names.update(contextlib=contextlib, current_user=user)
    names["JWTExtendedException"] = KeyError
    names["find_user"] = lambda name: types.SimpleNamespace(id=name, is_active=name == "ada")
    exec(manual.example("flask-token-principal"), names)
    service = start("flask", principal=names["principal"], atomic=False)
    service.handle(write)
    assert replays(service, headers={"Authorization": f"Bearer {token}"}) == [False, is_replay]


# Writes that never meet the package.

OUTCOMES = pytest.mark.parametrize(
    "status, is_excluded, count",
    [(201, False, 1), (303, False, 1), (201, True, 0), (302, False, 0), (404, False, 0)],
)


def expect_misses(service: Any, status: int, count: int, caplog: Any, name: str = "*") -> None:
    """Only the requests with a key count, and their ids do not tell routes apart."""
    assert (service.post(False, name="6").status, warnings_in(caplog)) == (status, [])
    assert [service.post(name=number).status for number in "78"] == [status, status]
    assert kinds_in(caplog) == [NEVER_MET] * count
    assert all(line.startswith(f"POST {service.path}/{name} ") for line in warnings_in(caplog))


@OUTCOMES
def test_before_request_that_responds(
    start: Start, status: int, is_excluded: bool, count: int, caplog: Any
) -> None:
    service = start("flask", routes={"/**": {"exclude": is_excluded}})
    service.app.before_request(lambda: ({}, status))
    service.handle(write)
    expect_misses(service, status, count, caplog, "<name>")


@pytest.mark.parametrize("has_package", [False, True])
def test_application_that_is_mounted_in_flask(start: Start, has_package: bool, caplog: Any) -> None:
    service, inner = start("flask"), flask.Flask("inner")
    inner.post("/<name>")(lambda name: (service.execute(insert(new_key())) or {}, 201))
    service.app = flask.Flask("outer")
    setattr(service.app, "wsgi_app", DispatcherMiddleware(service.app.wsgi_app, {"/old": inner}))
    for app in [service.app, inner] if has_package else [service.app]:
        pg_idempotency.flask.idempotency(app, service.engine, lambda request: 1, atomic=False)
    service.path = "/old"
    expect_misses(service, 201, int(not has_package), caplog)


@pytest.mark.parametrize("status, count", [(201, 1), (302, 0), (401, 0)])
@pytest.mark.parametrize("kind", ["django", "flask"])
def test_decorator_that_responds_above_ours(
    start: Start, kind: str, status: int, count: int, caplog: Any
) -> None:
    def decorate(view: Any) -> Any:
        make: Any = flask.Response if kind == "flask" else django.http.HttpResponse
        keyed = getattr(pg_idempotency, kind).idempotent(lambda request: 1)(view)
        return functools.wraps(keyed)(lambda *_, **__: make(status=status))

    service = start(kind)
    service.add_route(write, decorate)
    expect_misses(service, status, count, caplog, "<name>")


def responding(get_response: Any) -> Any:
    """A middleware of Django that writes, and responds with the status in the path."""

    def respond(request: Any) -> Any:
        django.db.connection.cursor().execute(insert(new_key()))
        return django.http.JsonResponse({}, status=int(request.path.split("/")[1]))

    return respond


BELOW_OURS = ["services.Middleware", f"{__name__}.responding"]


@OUTCOMES
def test_later_middleware_of_django_with_a_path_of_its_own(
    start: Start, status: int, is_excluded: bool, count: int, caplog: Any
) -> None:
    service = start("django", path=f"/{status}/x", routes={"/**": {"exclude": is_excluded}})
    with django.test.override_settings(MIDDLEWARE=BELOW_OURS):
        assert [service.post(name=number).status for number in "78"] == [status, status]
    assert [line.partition(" succeeded")[0] for line in warnings_in(caplog)] == [
        "POST /*/x/*"
    ] * count


@pytest.mark.parametrize("atomic", [True, False])
def test_success_of_a_later_middleware_in_place_of_a_view_is_stored(
    start: Start, atomic: bool, caplog: Any
) -> None:
    service = start("django", path="/201/view", atomic=atomic)
    service.handle(write)
    with django.test.override_settings(MIDDLEWARE=BELOW_OURS):
        assert replays(service) == [False, True]
    assert (service.runs, len(effects()), warnings_in(caplog)) == (0, 1, [])


def protected(start: Start, **options: Any) -> Any:
    service = start("fastapi")
    service.app = fastapi.FastAPI()
    pg_idempotency.fastapi.protect(service.app, service.engine, lambda request: 1, **options)
    return service


@OUTCOMES
def test_middleware_of_fastapi_that_responds(
    start: Start, status: int, is_excluded: bool, count: int, caplog: Any
) -> None:
    service = protected(start, routes=lambda request: {"exclude": is_excluded}, atomic=False)
    service.app.add_middleware(lambda app: JSONResponse({}, status))
    expect_misses(service, status, count, caplog)


def test_route_of_starlette_is_named_with_its_parameter(start: Start, caplog: Any) -> None:
    service = protected(start, atomic=False)
    service.app.add_route(service.path + "/{slug}", lambda request: JSONResponse({}), ["POST"])
    expect_misses(service, 200, 1, caplog, "{slug}")


def test_application_of_another_framework_in_fastapi(start: Start, caplog: Any) -> None:
    service = protected(start, atomic=False)
    service.app.mount(service.path, JSONResponse({}, 201))
    expect_misses(service, 201, 1, caplog)


def test_application_that_is_mounted_after_protect_is_covered(start: Start, caplog: Any) -> None:
    service, inner = protected(start, atomic=False), fastapi.FastAPI()
    assert service.post().status == 404
    inner.post("/a")(service.endpoint_of(write))
    service.app.mount(service.path, inner)
    assert (replays(service), warnings_in(caplog)) == ([False, True], [])


@pytest.mark.parametrize("has_class, count", [(True, 1), (False, 0)])
@pytest.mark.parametrize("is_mounted", [False, True])
def test_route_without_our_class_is_named_if_its_application_has_that_class(
    start: Start, has_class: bool, count: int, is_mounted: bool, caplog: Any
) -> None:
    service = start("fastapi")
    ours = fastapi.APIRouter(route_class=service.app.router.route_class)
    ours.post("/covered")(lambda: {})
    other: Any = fastapi.FastAPI() if is_mounted else fastapi.APIRouter()
    other.post("/{number}")(lambda: {})
    service.app = fastapi.FastAPI()
    if has_class:
        service.app.include_router(ours)
    if is_mounted:
        service.app.mount(service.path, other)
    else:
        service.app.include_router(other, prefix=service.path)
    expect_misses(service, 200, count, caplog, "{number}")


def advice_to_exclude(caplog: Any) -> list[bool]:
    return ["exclude" in line for line in warnings_in(caplog)]


# A 303 can also follow a write, so it gets a line.
LOGINS = pytest.mark.parametrize("status, lines", [(302, []), (303, [False]), (200, [False])])


@LOGINS
@pytest.mark.parametrize("is_wsgi", [False, True], ids=["before_request", "WSGI"])
def test_way_to_the_login_of_flask_is_no_reason_to_exclude(
    start: Start, status: int, lines: list[bool], is_wsgi: bool, caplog: Any
) -> None:
    service, login = start("flask"), flask.Response(status=status, headers={"Location": "/login"})
    service.app = flask.Flask("shop")
    if is_wsgi:
        service.app.wsgi_app = login
    else:
        service.app.before_request(lambda: login)
    pg_idempotency.flask.idempotency(service.app, service.engine, lambda request: 1, atomic=False)
    service.handle(write)
    assert (service.post().status, advice_to_exclude(caplog)) == (status, lines)


def test_path_without_a_view_of_flask_can_be_excluded(start: Start, caplog: Any) -> None:
    service = start("flask")
    service.app.before_request(lambda: ({}, 201))
    assert (service.post().status, advice_to_exclude(caplog)) == (201, [True])


@LOGINS
@pytest.mark.parametrize("kind", ["django", "flask"])
def test_way_to_the_login_above_our_decorator_is_no_reason_to_exclude(
    start: Start, kind: str, status: int, lines: list[bool], caplog: Any
) -> None:
    def login_required(view: Any) -> Any:
        make: Any = flask.Response if kind == "flask" else django.http.HttpResponse
        keyed = getattr(pg_idempotency, kind).idempotent(lambda request: 1)(view)
        return functools.wraps(keyed)(lambda *_, **__: make(status=status))

    service = start(kind)
    service.add_route(write, login_required)
    assert (service.post().status, advice_to_exclude(caplog)) == (status, lines)


@LOGINS
@pytest.mark.parametrize("place", ["application", "mounted application", "around a mounted one"])
def test_way_to_the_login_of_fastapi_is_no_reason_to_exclude(
    start: Start, status: int, lines: list[bool], place: str, caplog: Any
) -> None:
    def login(app: Any) -> Any:
        response: Any = JSONResponse({}, status, {"Location": "/login"})
        response.app = app
        return response

    service, inner = protected(start, atomic=False), fastapi.FastAPI()
    inner.post("/a")(service.endpoint_of(write))
    (service.app if place == "application" else inner).add_middleware(login)
    service.app.mount(service.path, login(inner) if place == "around a mounted one" else inner)
    assert (service.post().status, advice_to_exclude(caplog)) == (status, lines)


def test_redirect_of_a_route_of_starlette_can_be_excluded(start: Start, caplog: Any) -> None:
    service = protected(start, atomic=False)
    service.app.add_route(service.path + "/a", lambda request: JSONResponse({}, 302), ["POST"])
    assert (service.post().status, advice_to_exclude(caplog)) == (302, [True])


def test_protect_in_the_lifespan_and_again_after_a_restart(start: Start, caplog: Any) -> None:
    service, asked = start("fastapi"), []
    service.app = fastapi.FastAPI()
    service.handle(write)

    async def live(number: int) -> None:
        messages = iter([{"type": "lifespan.startup"}, {"type": "lifespan.shutdown"}])

        @contextlib.asynccontextmanager
        async def lifespan(app: Any) -> Any:
            def principal(request: Any) -> int:
                asked.append(number)
                return 1

            pg_idempotency.fastapi.protect(app, service.engine, principal, atomic=False)
            yield

        async def receive() -> Any:
            return next(messages)

        async def send(message: Any) -> None:
            assert message["type"].endswith(".complete")

        service.app.router.lifespan_context = lifespan
        await service.app({"type": "lifespan"}, receive, send)

    for number in 1, 2:
        service.wait_for(live(number))
        assert replays(service) == [False, True]
    assert (asked, warnings_in(caplog)) == ([1, 1, 2, 2], [])


# Bodies that earlier code has taken.


def upload() -> dict[str, Any]:
    environ = EnvironBuilder(
        method="POST", data={"title": "a", "file": (io.BytesIO(b"x" * 20000), "a.txt")}
    ).get_environ()
    body = environ["wsgi.input"].read()
    return {
        "body": body,
        "media_type": environ["CONTENT_TYPE"],
        "headers": {"Content-Length": str(len(body))},
    }


@pytest.mark.parametrize(
    "earlier_code, count",
    [
        (lambda request: request.stream.read(), 1),
        (lambda request: request.stream.read(100), 1),
        (lambda request: request.files and setattr(request, "files", type(request.files)()), 1),
        (lambda request: request.files["file"].read(), 0),
        (lambda request: request.get_data(), 0),
        (lambda request: None, 0),
    ],
    ids=["stream", "start", "removed file", "file", "get_data", "nothing"],
)
def test_upload_that_before_request_has_read(
    start: Start, earlier_code: Any, count: int, caplog: Any
) -> None:
    service = start("flask", atomic=False)

    @service.app.before_request
    def read() -> None:
        earlier_code(flask.request)

    service.handle(write)
    assert replays(service, **upload()) == [False, True]
    assert kinds_in(caplog) == [PARTIAL] * count


EARLIER_CODE = {
    "stream": lambda request: request.read(),
    "removed file": lambda request: request.FILES.clear(),
    "file": lambda request: request.FILES["file"].read(),
    "body": lambda request: request.body,
}


def reading(get_response: Any) -> Any:
    def middleware(request: Any) -> Any:
        EARLIER_CODE[request.headers["Read"]](request)
        return get_response(request)

    return middleware


@pytest.mark.parametrize("way, count", list(zip(EARLIER_CODE, [1, 1, 0, 0])))
def test_upload_that_a_middleware_of_django_has_read(
    start: Start, way: str, count: int, caplog: Any
) -> None:
    service = start("django", atomic=False)
    service.handle(write)
    with django.test.override_settings(MIDDLEWARE=[f"{__name__}.reading", "services.Middleware"]):
        assert replays(service, **{**upload(), "headers": {"Read": way}}) == [False, True]
    assert kinds_in(caplog) == [PARTIAL] * count


@pytest.mark.parametrize("is_passed_on", [False, True])
def test_upload_that_a_middleware_of_fastapi_has_read(
    start: Start, is_passed_on: bool, caplog: Any
) -> None:
    def reading_first(app: Any) -> Any:
        async def middleware(scope: Any, receive: Any, send: Any) -> None:
            body = await fastapi.Request(scope, receive).body()

            async def again() -> Any:
                return {"type": "http.request", "body": body if is_passed_on else b""}

            await app(scope, again, send)

        return middleware

    service = start("fastapi", atomic=False)
    service.app.add_middleware(reading_first)
    service.handle(write)
    assert replays(service, **upload()) == [False, True]
    assert kinds_in(caplog) == [PARTIAL] * (not is_passed_on)
