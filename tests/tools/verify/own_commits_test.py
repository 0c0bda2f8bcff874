"""The verdicts on routes with own commits."""

import own_service
import pytest
import requests
from tool import sql, verdicts_of, warnings_of

PROTECTED = ("protected", ["own commits"])
VERDICTS = {
    "/orders": PROTECTED,
    "/checkout": PROTECTED,
    "/other-role": PROTECTED,
    "/announced": PROTECTED,
    "/marked-first": PROTECTED,
    "/export": PROTECTED,
    "/with-session": PROTECTED,
    "/declined": PROTECTED,
    "/long": PROTECTED,
    "/unwatched": ("not marked", ["public.audit"]),
    "/marked-late": ("not marked", ["public.audit"]),
    "/unwatched-failure": ("not marked", ["public.audit"]),
    "/half-done": ("refused", ["status 500"]),
    "/after-half-done": PROTECTED,  # the key of that request ends during this one
    "/login": ("runs again", ["public.orders"]),
    "/busy": ("runs again", ["public.orders"]),
    "/search": ("wrote nothing", []),
    "/new-user": ("ran twice", ["public.orders"]),
}


@pytest.fixture
def url(serve):
    return serve(own_service.create_app())


@pytest.mark.parametrize(
    "installation, copies", [("extension", "1"), ("portable", "1"), ("extension", "3")]
)
def test_each_route_with_own_commits_gets_its_verdict(start, url, copies):
    proxy = start("--json", "--copies", copies, url=url)
    for path in VERDICTS:
        proxy.post(path)
    assert sorted(proxy.verdicts()) == sorted(
        (f"POST {path}", *verdict) for path, verdict in VERDICTS.items()
    )


def test_run_with_own_commits_passes_and_says_which_routes_need_them(start, url):
    proxy = start("--json", url=url)
    for path in "/orders", "/checkout", "/login", "/long", "/with-session":
        proxy.post(path)
    report = proxy.report()
    assert report["passed"]
    assert warnings_of(report) == [
        ("POST /checkout", "several commits", []),
        ("POST /login", "commit behind an error", ["public.orders"]),
        ("POST /long", "response not kept", []),
    ]


def test_route_that_asks_for_its_retry_is_no_success_by_itself(start, url):
    proxy = start(url=url)
    proxy.post("/login")
    status, out = proxy.stop()
    assert (status, "runs again        1 POST /login: public.orders, status 401\n" in out) == (
        1,
        True,
    )


def test_key_with_an_unknown_outcome_protects_no_other_request(start, url):
    requests.post(
        url + "/half-done", headers={"Idempotency-Key": "01890a5d-ac96-7b7c-8f89-37c3d0a6c101"}
    )
    assert sql("SELECT count(*) FROM idempotency_keys WHERE state = 'in_progress'") > 0
    proxy = start("--json")
    for path in "/orders", "/audited":
        proxy.post(path)
    assert proxy.verdicts() == [
        ("POST /audited", "wrote outside", ["public.audit"]),
        ("POST /orders", "protected", []),
    ]


@pytest.fixture
def role_without_trigger_on_keys(serve):
    sql("GRANT CREATE ON DATABASE extension TO service")
    return "--conninfo", "user=service"


def test_one_transaction_needs_no_trigger_on_the_keys(start, role_without_trigger_on_keys):
    proxy = start("--json", *role_without_trigger_on_keys)
    proxy.post("/orders")
    assert proxy.verdicts() == [("POST /orders", "protected", [])]


def test_own_commits_are_not_checked_without_it(start, url, role_without_trigger_on_keys):
    proxy = start("--json", *role_without_trigger_on_keys, url=url)
    proxy.post("/orders")
    [(_, verdict, [reason])] = verdicts_of(proxy.report())
    assert (verdict, "trigger on public.idempotency_keys" in reason) == ("not checked", True)
