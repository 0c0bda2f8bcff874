"""The log names a route as a rule has to, so each name has to match the requests of its route."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import django.http
import django.urls
import fastapi
import flask
import pytest
import services
from rest_framework import routers, viewsets
from test_warnings import warnings_in

import pg_idempotency._base.log
import pg_idempotency.fastapi
from pg_idempotency._exchange.route_name import RouteName, template_of
from pg_idempotency._exchange.routes import Routes

Start = Callable[..., Any]


@pytest.fixture(autouse=True)
def nothing_logged_yet(monkeypatch: Any) -> None:
    monkeypatch.setattr(pg_idempotency._base.log, "_warned", {})


def nobody(request: object) -> None:
    """Each route then logs the warning about a visitor."""


def expect_name(service: Any, paths: list[str], name: str, caplog: Any) -> None:
    for path in paths:
        service.path, _, last = path.rpartition("/")
        assert service.post(name=last).status == 200
    assert [line.partition(" got an ")[0] for line in warnings_in(caplog)] == [f"POST {name}"]
    rules = Routes({f"POST {name}": {"exclude": True}})
    assert all(rules.rules_for("POST", path.encode()).exclude for path in paths)
    assert not rules.rules_for("POST", b"/api/other").exclude


@pytest.mark.parametrize(
    "rule, paths, name",
    [
        ("/orders/<int:id>/", ["/orders/1/", "/orders/2/"], "/orders/<int:id>"),
        ("/files/<path:name>", ["/files/a", "/files/a/b"], "/files/**"),
        ("/<name>.json", ["/a.json", "/b.json"], "/<name>.json"),
        ("/by/<any(day, week):unit>", ["/by/day", "/by/week"], "/by/<unit>"),
        ("/a b*", ["/a%20b*"], "/a%20b%2A"),
    ],
)
def test_blueprint_of_flask(
    start: Start, rule: str, paths: list[str], name: str, caplog: Any
) -> None:
    service, blueprint = start("flask", principal=nobody), flask.Blueprint("api", __name__)
    blueprint.post(rule)(lambda **_: {})
    service.app.register_blueprint(blueprint, url_prefix="/api")
    expect_name(service, [f"/api{path}" for path in paths], f"/api{name}", caplog)


@pytest.mark.parametrize(
    "segment, shown",
    [
        ("17", "*"),
        ("enable-2fa", "*"),
        ("x" * 20, "*"),
        ("x" * 19, "x" * 19),
        ("a b*", "a%20b%2A"),
    ],
)
def test_path_without_a_template_has_a_star_for_each_id(segment: str, shown: str) -> None:
    path = f"/users/{segment}/edit"
    name = str(RouteName("POST", template_of(path, {}), path))
    assert name == f"POST /users/{shown}/edit"
    assert Routes({name: {"exclude": True}}).rules_for("POST", path.encode()).exclude


def serve_every_path(start: Start, kind: str, monkeypatch: Any) -> Any:
    service = start(kind, principal=nobody, path="")
    if kind == "django":
        services.urlpatterns.insert(0, django.urls.re_path(r"^(.*)$", view))
        django.urls.clear_url_caches()
        monkeypatch.setattr(services.Middleware, "principal", staticmethod(nobody))
    elif kind == "flask":
        service.app.post("/<path:rest>")(lambda rest: {})
    else:
        service.app.post("/{rest:path}")(lambda: {})
    return service


def names_after(service: Any, paths: Iterable[str], caplog: Any) -> list[str]:
    for path in paths:
        assert service.post(name=path).status == 200
    return [line.partition(" got an ")[0] for line in warnings_in(caplog)]


def test_each_page_of_a_catch_all_route_gets_one_line(
    start: Start, kind: str, own_urls: None, monkeypatch: Any, caplog: Any
) -> None:
    paths = ["contact-us/", "contact-us/", "jobs/7/apply", "jobs/8/apply", "%C3%BCber-uns"]
    assert names_after(serve_every_path(start, kind, monkeypatch), paths, caplog) == [
        "POST /** (path /contact-us)",
        "POST /** (path /jobs/*/apply)",
        "POST /** (path /über-uns)",
    ]


def test_invented_pages_fill_neither_the_log_nor_the_memory(
    start: Start, kind: str, own_urls: None, monkeypatch: Any, caplog: Any
) -> None:
    monkeypatch.setattr(pg_idempotency._base.log, "PAGES_MAX", 3)
    service = serve_every_path(start, kind, monkeypatch)
    names = names_after(service, ["long/" * 1000, *"abcdefabcdef"], caplog)
    assert (len(names), max(map(len, pg_idempotency._base.log._warned.values()))) == (3, 3)
    assert len(names[0]) < 300


@pytest.mark.parametrize(
    "token",
    [
        "0198c5a2-7c1e-7b52-9f0e-3f6b6f3c1a47",
        "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhZGEifQ.c2ln",
        "ada:1tQxYz:kTq-Zp",
        "c2VjcmV0IQ==",
        "x7k2p",
        "kTqZpW",
        "qwhzkvbnmtrplsdx",
        "ada@example.com",
        "a\nb",
    ],
)
def test_page_has_nothing_that_could_be_a_token(token: str) -> None:
    assert RouteName("POST", "/<path:rest>", f"/v2/reset/{token}").page == "/v2/reset/*"


def test_page_hides_a_parameter_that_is_called_a_token() -> None:
    assert RouteName("POST", "/<action>/<token>", "/reset/qwhzkvbn").page == "/reset/*"


def test_errors_of_a_step_name_the_page(
    start: Start, kind: str, own_urls: None, caplog: Any
) -> None:
    service = start(kind, path="")
    service.handle_in_steps(lambda one: one.step("pay", lambda: one.on_commit(lambda: 1 / 0)))
    assert service.post(name="checkout").status == 201
    assert " pay (path /checkout): a function of on_commit() failed" in caplog.text


def view(request: Any, *_: object, **__: object) -> Any:
    return django.http.JsonResponse({})


def serve_in_django(start: Start, monkeypatch: Any, patterns: Any) -> Any:
    included = django.urls.path("api/", django.urls.include(patterns))
    services.urlpatterns.insert(0, included)
    django.urls.clear_url_caches()
    monkeypatch.setattr(services.Middleware, "principal", staticmethod(nobody))
    return start("django")


@pytest.fixture
def own_urls() -> Any:
    before = list(services.urlpatterns)
    yield
    services.urlpatterns[:] = before
    django.urls.clear_url_caches()


@pytest.mark.parametrize(
    "route, paths, name",
    [
        ("orders/<int:pk>/", ["/orders/1/", "/orders/2/"], "/orders/<int:pk>"),
        ("files/<path:name>", ["/files/a", "/files/a/b"], "/files/**"),
        (r"^orders/(?P<pk>[^/.]+)/pay/?$", ["/orders/1/pay", "/orders/b/pay/"], "/orders/<pk>/pay"),
        (r"^orders/(\d{1,4})/$", ["/orders/1/", "/orders/22/"], "/orders/<value>"),
        (r"^orders/\d+\Z", ["/orders/1", "/orders/22"], "/orders/*"),
        (r"^files/(?P<name>.+)$", ["/files/a", "/files/a/b"], "/files/**"),
        (r"^files/(?P<name>[\w/]+)/x$", ["/files/a/b/x", "/files/c/d/e/x"], "/files/**"),
        (r"^legacy/", ["/legacy/a", "/legacy/b/c"], "/legacy/**"),
    ],
)
def test_included_urls_of_django(
    start: Start, own_urls: None, monkeypatch: Any, route: str, paths: Any, name: str, caplog: Any
) -> None:
    make = django.urls.re_path if route.startswith("^") else django.urls.path
    service = serve_in_django(start, monkeypatch, [make(route, view)])
    expect_name(service, [f"/api{path}" for path in paths], f"/api{name}", caplog)


@pytest.mark.parametrize(
    "path, name", [("/api/orders/", "/api/orders"), ("/api/orders.json", "/api/orders.<format>")]
)
def test_router_of_rest_framework(
    start: Start, own_urls: None, monkeypatch: Any, path: str, name: str, caplog: Any
) -> None:
    class Orders(viewsets.ViewSet):
        def create(self, request: Any, **_: object) -> Any:
            return view(request)

    router = routers.DefaultRouter()
    router.register("orders", Orders, basename="orders")
    expect_name(serve_in_django(start, monkeypatch, router.urls), [path], name, caplog)


@pytest.mark.parametrize(
    "route, paths, name",
    [
        ("/orders/{id}", ["/orders/1", "/orders/2"], "/orders/{id}"),
        ("/files/{name:path}", ["/files/a", "/files/a/b"], "/files/**"),
        ("/{id}:cancel", ["/1:cancel", "/2:cancel"], "/{id}:cancel"),
    ],
)
def test_router_in_a_mounted_application_of_fastapi(
    start: Start, route: str, paths: list[str], name: str, caplog: Any
) -> None:
    service, router, inner = start("fastapi"), fastapi.APIRouter(), fastapi.FastAPI()
    router.post(route)(lambda: {})
    inner.include_router(router, prefix="/v1")
    service.app = fastapi.FastAPI()
    service.app.mount("/api2/{team}", inner)
    pg_idempotency.fastapi.protect(service.app, service.engine, nobody, atomic=False)
    paths = [f"/api2/{team}/v1{path}" for team, path in zip(["red", "blue"], paths)]
    expect_name(service, paths, "/api2/{team}/v1" + name, caplog)
