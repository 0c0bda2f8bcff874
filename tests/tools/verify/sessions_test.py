"""A framework saves its session after the handler, outside of the transaction of the key."""

import pytest
from tool import verdicts_of, warnings_of


@pytest.mark.parametrize("path", ["/orders", "/basket"])
def test_session_of_django_is_no_fault(django_proxy, path):
    cookies = django_proxy.post(
        path
    ).cookies  # the first request creates the session, and the second one changes it
    django_proxy.post(path, cookies=cookies)
    report = django_proxy.report()
    assert (verdicts_of(report), warnings_of(report)) == ([(f"POST {path}", "protected", [])], [])


def test_session_behind_an_error_is_no_fault(django_proxy):
    django_proxy.post("/invalid")
    report = django_proxy.report()
    assert (verdicts_of(report), warnings_of(report)) == (
        [("POST /invalid", "wrote nothing", [])],
        [],
    )


def test_session_does_not_hide_another_table(django_proxy):
    django_proxy.post("/guest/orders")
    assert django_proxy.verdicts() == [("POST /guest/orders", "ran twice", ["public.orders"])]


def test_route_without_a_key_that_changes_only_its_session_gets_a_warning(django_proxy):
    django_proxy.post("/guest/basket")
    assert warnings_of(django_proxy.report()) == [
        ("POST /guest/basket", "session changed twice", ["public.django_session"])
    ]


@pytest.mark.parametrize(
    "table, verdict", [("web_sessions", "protected"), ("sessions", "wrote outside")]
)
def test_store_of_sessions_is_known_by_its_columns_and_not_by_its_name(start, table, verdict):
    proxy = start("--json")
    proxy.post(f"/with-table/{table}")
    assert [line[1] for line in proxy.verdicts()] == [verdict]
