"""Django REST framework authenticates in the view, so the middleware has to ask it for the user."""

import json
import types
from unittest import mock

import pytest
from database import effects, insert, new_key, sql, stored_keys
from django.contrib.auth.models import AnonymousUser
from django.db import connection
from django.test import Client, override_settings
from django.urls import path
from docstrings import example_of
from rest_framework import authentication, decorators, exceptions, parsers, views, viewsets
from rest_framework.response import Response

import pg_idempotency.django
from pg_idempotency._base.keys import principal_id


def user_named(name):
    return types.SimpleNamespace(pk=name, is_authenticated=True, is_active=True)


class Token(authentication.TokenAuthentication):
    """The token is the name of the user."""

    def authenticate_credentials(self, key):
        if key == "wrong":
            raise exceptions.AuthenticationFailed()
        if key == "forbidden":
            raise exceptions.PermissionDenied()
        if key == "throttled":
            raise exceptions.Throttled(wait=7)
        if key == "bug":
            raise LookupError("a bug in the authentication")
        return user_named(key), key


AUTHENTICATION = [authentication.SessionAuthentication, Token]


def sessions(get_response):
    """Stands for the authentication middleware of Django."""

    def middleware(request):
        name = request.COOKIES.get("user")
        request.user = user_named(name) if name else AnonymousUser()
        return get_response(request)

    return middleware


def order(request):
    with connection.cursor() as cursor:
        cursor.execute(insert(f"{request.data['sku']} for {request.user.pk}"))
    return Response({"id": new_key()}, status=201)


class OrderView(views.APIView):
    def post(self, request):
        return order(request)


class OrderSet(viewsets.ViewSet):
    authentication_classes = AUTHENTICATION

    def create(self, request):
        return order(request)


@decorators.api_view(["POST"])
@decorators.authentication_classes(AUTHENTICATION)
def order_function(request):
    return order(request)


class StreamParser(parsers.BaseParser):
    media_type = "application/json"

    def parse(self, stream, media_type=None, parser_context=None):
        return json.load(stream)


class OAuth(Token):
    def authenticate(self, request):
        request.POST  # OAuth Toolkit looks for a token there, which parses any body
        return super().authenticate(request)


urlpatterns = [
    path("oauth", OrderView.as_view(authentication_classes=[OAuth], parser_classes=[StreamParser])),
    path("class", OrderView.as_view(authentication_classes=AUTHENTICATION)),
    path("set", OrderSet.as_view({"post": "create"})),
    path("function", order_function),
    path("guests", decorators.api_view(["POST"])(lambda request: Response(status=204))),
    path("token", OrderView.as_view(authentication_classes=[Token])),
]


@pytest.fixture(autouse=True)
def project():
    middleware = [f"{__name__}.sessions", "pg_idempotency.django.IdempotencyMiddleware"]
    with override_settings(ROOT_URLCONF=__name__, MIDDLEWARE=middleware):
        yield
    connection.close()


def post(route, key, token=None, client=None):
    headers = {"HTTP_AUTHORIZATION": f"Token {token}"} if token else {}
    return (client or Client()).post(
        route, {"sku": "A-1"}, "application/json", HTTP_IDEMPOTENCY_KEY=key, **headers
    )


def principals():
    return sql("SELECT CAST(principal_id AS text) FROM idempotency_keys")


@pytest.mark.parametrize("route", ["/class", "/set", "/function", "/oauth"])
def test_retry_with_a_token_gets_the_stored_response(route):
    key = new_key()
    first, retry = (post(route, key, "ada") for _ in range(2))
    assert (first.status_code, retry.status_code, retry.content) == (201, 201, first.content)
    assert retry.headers["Idempotent-Replay"] == "true"
    assert (effects(), principals()) == (["A-1 for ada"], [principal_id("ada")])


def test_users_with_the_same_key_get_their_own_responses():
    key = new_key()
    assert post("/class", key, "ada").content != post("/class", key, "bob").content
    assert effects() == ["A-1 for ada", "A-1 for bob"]


def test_user_of_a_session_is_the_principal():
    client = Client()
    client.cookies["user"] = "ada"
    assert post("/class", new_key(), client=client).status_code == 201
    assert principals() == [principal_id("ada")]


def test_token_needs_no_csrf_token():
    assert post("/class", new_key(), "ada", Client(enforce_csrf_checks=True)).status_code == 201


@pytest.mark.parametrize("route", ["/token", "/oauth"])
def test_wrong_token_gets_the_response_of_the_view(route):
    response = post(route, new_key(), "wrong")
    assert (response.status_code, response.headers["WWW-Authenticate"]) == (401, "Token")
    assert (effects(), stored_keys()) == ([], 0)


def test_example_of_the_docstring_protects_a_token_without_a_user(monkeypatch):
    names = {}
    exec(example_of(pg_idempotency.django), names)
    token = type("AccessToken", (), {"pk": 1, "application_id": 7})()
    monkeypatch.setattr(Token, "authenticate_credentials", lambda *_: (AnonymousUser(), token))
    key = new_key()
    with override_settings(IDEMPOTENCY_PRINCIPAL=names["get_user"]):
        assert post("/oauth", key, "secret").status_code == 201
        token.pk = 2  # the client has renewed its token
        assert post("/oauth", key, "secret").headers.get("Idempotent-Replay") == "true"
    assert principals() == [principal_id("application:7")]


def user_of_token(request):
    return Token().authenticate(request)[0]


@pytest.mark.parametrize("function", [None, user_of_token], ids=["default", "setting"])
@pytest.mark.parametrize("token", ["wrong", "forbidden", "throttled"])
def test_exception_of_the_authentication_gets_its_response_without_a_key(function, token):
    without_key = Client().post("/token", HTTP_AUTHORIZATION=f"Token {token}")
    with override_settings(IDEMPOTENCY_PRINCIPAL=function):
        response = post("/token", new_key(), token)
    assert (response.status_code, response.json()) == (without_key.status_code, without_key.json())
    assert response.get("Retry-After") == without_key.get("Retry-After")
    assert (effects(), stored_keys()) == ([], 0)


def test_view_does_not_run_without_its_key_after_a_passing_failure(monkeypatch):
    results = [exceptions.Throttled(), (user_named("ada"), "token")]
    monkeypatch.setattr(Token, "authenticate_credentials", mock.Mock(side_effect=results))
    assert (post("/token", new_key(), "ada").status_code, effects()) == (429, [])


def test_bug_in_the_authentication_is_not_taken_for_an_anonymous_request(caplog):
    with pytest.raises(LookupError):
        post("/function", new_key(), "bug")
    assert "anonymous" not in caplog.text


def test_key_has_no_effect_if_the_anonymous_user_is_none(caplog):
    with override_settings(REST_FRAMEWORK={"UNAUTHENTICATED_USER": None}):
        assert post("/guests", new_key()).status_code == 204
    assert "anonymous" in caplog.text
