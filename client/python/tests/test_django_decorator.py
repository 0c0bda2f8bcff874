"""The decorator idempotent claims the key after a decorator that authenticates."""

import functools
import types

import manual
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from database import effects, insert, new_key, sql, stored_keys
from django.db import connection
from django.http import HttpResponse, JsonResponse
from django.test import Client, RequestFactory, override_settings
from django.urls import clear_url_caches, path

from pg_idempotency import in_steps
from pg_idempotency._base.keys import principal_id
from pg_idempotency.django import idempotent

OURS = "pg_idempotency.django.IdempotencyMiddleware"
keyed = idempotent(principal=lambda request: request.project.id)
api_keys, urlpatterns = set(), []


def sessions(get_response):
    def middleware(request):
        request.user = types.SimpleNamespace(pk=request.headers.get("Session"))
        return get_response(request)

    return middleware


def require_api_key(view):
    @functools.wraps(view)
    def checked(request):
        if request.headers.get("Api-Key") not in api_keys:
            return HttpResponse(status=401)
        request.project = types.SimpleNamespace(id=request.headers["Api-Key"])
        return view(request)

    return checked


def execute(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)


def order(request):
    execute(insert(new_key()))
    return JsonResponse({"id": new_key()}, status=201)


@pytest.fixture(autouse=True)
def project():
    api_keys.update(["ada", "bob"])
    with override_settings(ROOT_URLCONF=__name__, MIDDLEWARE=[f"{__name__}.sessions", OURS]):
        yield
    connection.close()


def serve(view):
    """Returns a function that posts to it. Each has its own route, for the warnings."""
    route = new_key()
    urlpatterns[:] = [path(route, view)]
    clear_url_caches()

    def post(key, api_key="ada", **headers):
        if key:
            headers["HTTP_IDEMPOTENCY_KEY"] = key
        return Client().post(f"/{route}", {}, "application/json", HTTP_API_KEY=api_key, **headers)

    return post


def replays(post, *api_keys):
    key = new_key()
    responses = [post(key, api_key) for api_key in api_keys]
    assert {response.status_code for response in responses} == {201}
    return ["Idempotent-Replay" in response for response in responses]


def test_example_of_the_readme(caplog):
    example = manual.example("django-decorator")
    names = {"require_api_key": require_api_key, "idempotent": idempotent}
    exec(
        example.replace("...", "return order(request)"),
        {**names, "order": order, "__name__": __name__},
        names,
    )
    assert replays(serve(names["create_order"]), "ada", "ada", "bob") == [False, True, False]
    assert (len(effects()), caplog.messages) == (2, [])


def test_view_behind_one_that_dispatches(caplog):
    post = serve(lambda request: require_api_key(keyed(order))(request))
    assert (replays(post, "ada", "ada"), caplog.messages) == ([False, True], [])


def test_second_call_in_one_request_is_no_replay_of_the_first(caplog):
    post = serve(require_api_key(lambda request: keyed(order)(request) and keyed(order)(request)))
    assert (replays(post, "ada"), len(effects())) == ([False], 2)
    assert "a second view" in caplog.text


def test_revoked_api_key_gets_no_replay():
    post, key = serve(require_api_key(keyed(order))), new_key()
    assert post(key).status_code == 201
    api_keys.clear()
    assert post(key).status_code == 401


def test_user_of_a_session_is_not_the_principal():
    serve(require_api_key(keyed(order)))(new_key(), HTTP_SESSION="7")
    assert sql("SELECT principal_id::text FROM idempotency_keys") == [principal_id("ada")]


def test_key_that_the_middleware_has_claimed_is_not_claimed_again():
    post = serve(lambda request: require_api_key(keyed(order))(request))
    assert (post(new_key(), HTTP_SESSION="7").status_code, stored_keys()) == (201, 1)


def test_request_without_a_key_has_no_transaction():
    post = serve(
        require_api_key(keyed(lambda request: order(request) and HttpResponse(status=403)))
    )
    assert (post(None).status_code, len(effects())) == (403, 1)


def test_key_without_a_principal_gets_a_warning(caplog):
    post = serve(idempotent(lambda request: None)(order))
    assert replays(post, "ada", "ada") == [False, False]
    assert "has no effect" in caplog.text


def test_rules_of_the_route_apply():
    with override_settings(IDEMPOTENCY_ROUTES={"/*": {"key_required": True}}):
        assert serve(require_api_key(keyed(order)))(None).status_code == 400


def test_exception_rolls_back():
    with pytest.raises(ZeroDivisionError):
        serve(require_api_key(keyed(lambda request: order(request) and 1 / 0)))(new_key())
    assert (effects(), stored_keys()) == ([], 0)


@pytest.fixture(params=[False, True], ids=["own commits", "one transaction"])
def settings_of_mode(request):
    with override_settings(IDEMPOTENCY_ATOMIC=request.param):
        yield


@pytest.mark.parametrize("is_atomic", [False, True], ids=["autocommit", "ATOMIC_REQUESTS"])
def test_hook_runs_once_after_the_commit(monkeypatch, settings_of_mode, is_atomic):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", is_atomic)
    seen = []

    def view(request):
        request.idempotency.on_commit(lambda: seen.append(len(effects())))
        return order(request)

    assert (replays(serve(require_api_key(keyed(view))), "ada", "ada"), seen) == (
        [False, True],
        [1],
    )


def test_view_in_steps():
    def view(request):
        request.idempotency.step("order", lambda: execute(insert("order")))
        return JsonResponse({}, status=201)

    post = serve(in_steps(require_api_key(keyed(view))))
    assert (replays(post, "ada", "ada"), effects()) == ([False, True], ["order"])


def test_asynchronous_view():
    async def view(request):
        return await sync_to_async(order)(request)

    post = serve(idempotent(lambda request: "ada")(view))
    assert (replays(post, "ada", "ada"), len(effects())) == ([False, True], 1)


def test_key_without_the_middleware_gets_a_warning(caplog):
    async def view(request):
        return HttpResponse(status=201)

    request = RequestFactory().post(f"/{new_key()}", HTTP_IDEMPOTENCY_KEY=new_key())
    assert async_to_sync(keyed(view))(request).status_code == 201
    assert "MIDDLEWARE" in caplog.text
