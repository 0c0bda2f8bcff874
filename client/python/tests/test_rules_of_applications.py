"""Cookies for a retry, rules from a function and current(), with both guarantees."""

import http.cookies

import django.http
import django.test
import django.urls
import fastapi
import pytest
from database import effects, new_key
from services import Response, urlpatterns

import pg_idempotency
from pg_idempotency._exchange.routes import Routes

BASKET = "basket=7; Path=/; Partitioned"
AS_GUEST = {"principal": lambda request: None, "guest": lambda request: "visitor"}


@pytest.fixture(params=[True, False], ids=["one transaction", "own commits"])
def atomic(request):
    return request.param


def test_double_click_of_a_guest_keeps_the_basket_in_django(start, atomic, caplog):
    rules = {"replay_cookies": ["basket", "theme"]}
    service = start("django", atomic=atomic, routes={"/**": rules}, **AS_GUEST)

    def view(request):
        service.execute("INSERT INTO effects VALUES ('basket')")
        response = django.http.HttpResponseRedirect("/basket")
        for name in "basket", "theme", "session":
            response.set_cookie(name, "a b", samesite="Lax")
        return response

    view.service = service
    urlpatterns.insert(0, django.urls.path(service.path[1:], view))
    django.urls.clear_url_caches()
    form = {"idempotency_key": new_key()}
    with service.options():
        first, retry = [django.test.Client().post(service.path, form) for _ in range(2)]
    del first.cookies["session"]
    assert retry.cookies.output() == first.cookies.output()
    assert http.cookies.SimpleCookie(retry.cookies.output(header=""))["basket"].value == "a b"
    assert effects() == ["basket"]
    assert ['lacks the cookie "session"' in line for line in caplog.messages] == [True]


@pytest.mark.parametrize("is_guest", [True, False])
def test_cookie_that_a_retry_would_lose_gets_one_warning(start, kind, atomic, is_guest, caplog):
    service = start(kind, atomic=atomic, **(AS_GUEST if is_guest else {}))
    service.handle(lambda context: Response(201, {"Set-Cookie": BASKET}))
    service.post(), service.post()
    assert caplog.text.count("replay_cookies") == 1


def test_rules_can_be_a_function_of_the_request(start, kind):
    def rules(request):
        return {"atomic": False} if request.headers["Operation"] == "login" else None

    service = start(kind, routes=rules)
    service.handle(lambda context: context.write(f"run {service.runs}") or Response(401))
    for operation in "order", "login":
        service.post(headers={"Operation": operation})
    assert effects() == ["run 2"]


def test_function_for_rules_can_read_the_body_in_fastapi(start):
    async def rules(request):
        return {"one_time_secret": (await request.json())["operationName"] == "appCreate"}

    service = start("fastapi", routes=rules)

    @service.app.post(service.path + "/{name}")
    def endpoint(document: dict = fastapi.Body()):
        return document

    key, body = new_key(), b'{"operationName":"appCreate"}'
    assert (service.post(key, body).text, service.post(key, body).status) == (body.decode(), 409)


def test_invalid_result_of_the_function_runs_no_handler(start, kind):
    service = start(kind, routes=lambda request: {"atomik": False})
    service.handle(lambda context: None)
    assert (service.post().status, service.runs) == (500, 0)


@pytest.mark.parametrize(
    "rules",
    [
        {"atomic": "no"},
        {"temporary_statuses": [200]},
        {"temporary_statuses": 409},
        {"replay_cookies": "basket"},
        {"replay_cookies": ["a=b"]},
    ],
    ids=str,
)
def test_invalid_rule_is_refused(rules):
    with pytest.raises(ValueError, match=f"{next(iter(rules))} must be"):
        Routes({"/**": rules})


def test_code_without_the_request_reaches_the_hooks(start, kind, atomic, keyed):
    service, hooks = start(kind, atomic=atomic), []
    service.handle(lambda _: pg_idempotency.current().on_commit(lambda: hooks.append("sent")))
    assert (service.post(keyed).status, hooks, pg_idempotency.current()) == (201, ["sent"], None)
