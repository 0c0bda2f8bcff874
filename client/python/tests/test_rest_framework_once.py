"""We authenticate before a view of REST framework, and the view gets that outcome if it can."""

from __future__ import annotations

import functools
import types
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from database import effects, insert, new_key, stored_keys
from django.db import connection
from django.test import Client, override_settings
from django.urls import clear_url_caches, path
from django.utils.deprecation import MiddlewareMixin
from rest_framework import authentication, exceptions, versioning, views, viewsets
from rest_framework.response import Response

from pg_idempotency.django import user_of

MIDDLEWARE = "pg_idempotency.django.IdempotencyMiddleware"
Serve = Callable[..., Callable[..., Any]]

urlpatterns: list[Any] = []
nonces: list[str] = []  # one for each run of the authentication


def execute(statement: str) -> Any:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


class Reusable(authentication.BaseAuthentication):
    def authenticate(self, request: Any) -> Any:
        nonces.append(request.headers["Nonce"])
        self.check(request)
        request.device = "phone"
        return types.SimpleNamespace(pk="ada", is_authenticated=True, balance=0), "token"

    def check(self, request: Any) -> None:
        if nonces[-1] == "wrong":
            raise exceptions.AuthenticationFailed()

    def authenticate_header(self, request: Any) -> str:
        return "Nonce"


class Once(Reusable):
    def check(self, request: Any) -> None:
        if nonces.count(nonces[-1]) > 1:
            raise exceptions.AuthenticationFailed()


class Orders(views.APIView):
    authentication_classes = [Once]

    def post(self, request: Any, **_: object) -> Response:
        execute(insert("order"))
        authenticator = type(request.successful_authenticator).__name__
        return Response([request.user.pk, request.auth, request.device, authenticator], 201)


class OrderSet(viewsets.ViewSet):
    authentication_classes = [Once]
    create = Orders.post


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Returns a function that serves a view. That returns one that sends a request with the key."""

    def serve_view(view: Any) -> Callable[..., Any]:
        urlpatterns[:] = [path("<shop>/orders", view)]
        clear_url_caches()
        post = functools.partial(Client().post, "/acme/orders", HTTP_IDEMPOTENCY_KEY=new_key())
        return lambda nonce: post(HTTP_NONCE=nonce)

    nonces.clear()
    with override_settings(ROOT_URLCONF=__name__, MIDDLEWARE=[MIDDLEWARE]):
        yield serve_view
    connection.close()


@pytest.mark.parametrize("atomic", [True, False])
@pytest.mark.parametrize("view", [Orders.as_view(), OrderSet.as_view({"post": "create"})])
def test_credential_that_is_valid_once_works(serve: Serve, view: Any, atomic: bool) -> None:
    with override_settings(IDEMPOTENCY_ATOMIC=atomic):
        post = serve(view)
        first, retry = post("a"), post("b")
    assert first.json() == retry.json() == ["ada", "token", "phone", "Once"]
    assert (nonces, effects()) == (["a", "b"], ["order"])


def test_wrong_credential_counts_once(serve: Serve) -> None:
    response = serve(Orders.as_view(authentication_classes=[Reusable]))("wrong")
    assert (response.status_code, response["WWW-Authenticate"], nonces) == (401, "Nonce", ["wrong"])


def test_user_of_can_be_called_twice(serve: Serve) -> None:
    with override_settings(IDEMPOTENCY_PRINCIPAL=lambda one: user_of(one) and user_of(one)):
        assert (serve(Orders.as_view())("a").status_code, stored_keys()) == (201, 1)


def test_authentication_gets_a_whole_view(serve: Serve) -> None:
    seen = []

    class Looking(Once):
        def check(self, request: Any) -> None:
            view = request.parser_context["view"]
            view.shop = request.parser_context["kwargs"]["shop"]
            seen.append((request.version, request.accepted_media_type, view.request is request))

    class Choosing(Orders):
        versioning_class = type("V", (versioning.QueryParameterVersioning,), {"default_version": 2})

        def get_authenticators(self) -> list[Any]:
            return [Looking()] if self.request.method == "POST" and self.kwargs["shop"] else []

        def post(self, request: Any, shop: str) -> Response:
            return Response(self.shop, 201)

    assert serve(Choosing.as_view())("a").json() == "acme"
    assert seen == [(2, "application/json", True)]


class OfShop(Reusable):
    """The user is known, but not in the shop that code before the authentication chooses."""

    shop: str | None = None

    def check(self, request: Any) -> None:
        if self.shop or getattr(request, "shop", None):
            raise exceptions.AuthenticationFailed()


class ChooseShop(MiddlewareMixin):
    def process_view(self, request: Any, view: Any, arguments: Any, options: Any) -> None:
        request.shop = options["shop"]


@pytest.mark.parametrize("place", ["dispatch", "initial", "decorator", "middleware"])
def test_view_authenticates_again_after_code_that_can_change_the_outcome(
    serve: Serve, place: str, monkeypatch: Any
) -> None:
    def choosing_shop(function: Any) -> Any:
        @functools.wraps(function)
        def choose(*arguments: Any, **options: Any) -> Any:
            monkeypatch.setattr(OfShop, "shop", options["shop"])
            return function(*arguments, **options)

        return choose

    methods = {place: choosing_shop(getattr(Orders, place))} if hasattr(Orders, place) else {}
    view = type("InShop", (Orders,), methods).as_view(authentication_classes=[OfShop])
    earlier = [f"{__name__}.ChooseShop"] if place == "middleware" else []
    with override_settings(MIDDLEWARE=[*earlier, MIDDLEWARE]):
        response = serve(choosing_shop(view) if place == "decorator" else view)("a")
    assert (response.status_code, effects()) == (401, [])


@pytest.mark.parametrize("atomic", [True, False])
def test_setting_of_the_authentication_lasts_for_atomic_requests(
    serve: Serve, atomic: bool, monkeypatch: Any
) -> None:
    class Setting(Reusable):
        def check(self, request: Any) -> None:
            execute("SELECT set_config('shop.name', 'acme', true)")

    class Reading(Orders):
        authentication_classes = [Setting]

        def post(self, request: Any, shop: str) -> Response:
            return Response(execute("SELECT current_setting('shop.name', true)"), 201)

    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    with override_settings(IDEMPOTENCY_ATOMIC=atomic):
        assert serve(Reading.as_view())("a").json() == "acme"
