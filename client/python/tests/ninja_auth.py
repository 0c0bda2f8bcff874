"""django-ninja authenticates in the view, so the middleware has to ask it for the user.

Debian does not have it, so pytest does not collect this file by itself. tests/versions.sh names it.
"""

import pytest
from database import effects, insert, new_key, sql, stored_keys
from django.contrib.auth.models import Group, User
from django.db import connection
from django.test import Client, override_settings
from django.urls import path
from ninja import NinjaAPI
from ninja.errors import HttpError
from ninja.security import HttpBearer

from pg_idempotency._base.keys import principal_id

results = {}  # of the authentication, by token


class Token(HttpBearer):
    def authenticate(self, request, token):
        result = results.get(token)
        return result(request) if callable(result) else result


async def async_token(request):
    return results.get(request.headers["Authorization"].split()[1])


api = NinjaAPI(auth=Token())


@api.get("/orders", auth=None)
def list_orders(request):
    return []


@api.post("/orders")
def order(request):
    with connection.cursor() as cursor:
        cursor.execute(insert(new_key()))
    return {"id": new_key()}


@api.post("/async", auth=async_token)
async def order_in_coroutine(request):
    return {"id": new_key()}


@api.post("/public", auth=None)
def sign_up(request):
    return {}


urlpatterns = [path("", api.urls)]


def session_of_user_7(get_response):
    def middleware(request):
        request.user = User(pk=7)
        return get_response(request)

    return middleware


def with_session():
    return override_settings(MIDDLEWARE=[f"{__name__}.session_of_user_7", OURS])


OURS = "pg_idempotency.django.IdempotencyMiddleware"


@pytest.fixture(autouse=True)
def project():
    results.clear()
    results.update(ada=User(pk=7), bob=User(pk=8))
    with override_settings(ROOT_URLCONF=__name__, MIDDLEWARE=[OURS]):
        yield
    connection.close()


def post(key, token, route="/orders"):
    headers = {"HTTP_AUTHORIZATION": f"Bearer {token}", "HTTP_IDEMPOTENCY_KEY": key}
    return Client().post(route, {}, "application/json", **headers)


def replays(*tokens, route="/orders"):
    key = new_key()
    responses = [post(key, token, route) for token in tokens]
    assert {response.status_code for response in responses} == {200}
    return ["Idempotent-Replay" in response for response in responses]


def principals():
    return sql("SELECT CAST(principal_id AS text) FROM idempotency_keys")


def test_retry_gets_the_stored_response():
    assert (replays("ada", "ada"), len(effects())) == ([False, True], 1)
    assert principals() == [principal_id(7)]


def test_asynchronous_operation():
    assert replays("ada", "ada", route="/async") == [False, True]


def test_users_with_the_same_key_get_their_own_responses():
    assert replays("ada", "bob") == [False, False]


def test_row_of_another_model_is_not_the_user_with_that_id():
    results["team"] = Group(pk=7)
    assert replays("ada", "team", "team") == [False, False, True]


def test_token_as_the_result_does_not_reach_the_database(server_log):
    connection.close()
    results["token"] = "very secret"
    assert replays("token", "token") == [False, True]
    assert "very secret" not in server_log()


def test_user_that_the_authentication_sets_counts_more_than_its_result():
    results["ada"] = lambda request: setattr(request, "user", User(pk=7)) or "ok"
    assert (replays("ada", "ada"), principals()) == ([False, True], [principal_id(7)])


@pytest.mark.parametrize("result", [True, {"sub": "ada"}, Group(pk="")])
def test_result_that_identifies_nobody_is_no_principal(result):
    results["ada"] = result
    assert (replays("ada", "ada"), stored_keys()) == ([False, False], 0)


def test_revoked_token_gets_no_replay_even_with_a_session():
    key = new_key()
    assert post(key, "ada").status_code == 200
    results.clear()
    with with_session():
        assert post(key, "ada").status_code == 401


def test_operation_without_auth_has_the_user_of_the_session():
    with with_session():
        assert replays("", "", route="/public") == [False, True]


def test_public_operation_ignores_the_key_with_a_warning(caplog):
    assert replays("", "", route="/public") == [False, False]
    assert "anonymous" in caplog.text


def test_failure_of_the_authentication_is_not_taken_for_an_anonymous_request():
    def fail_once(request):
        results["ada"] = User(pk=7)
        raise HttpError(503, "The directory is away.")

    results["ada"] = fail_once
    assert (post(new_key(), "ada").status_code, effects()) == (503, [])
