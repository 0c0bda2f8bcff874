"""The warnings against one transaction, and the limits that each report names."""

import pytest
from tool import warnings_of

WARNINGS = {
    "/checkout": ("several commits", []),
    "/guest/checkout": ("several commits", []),
    "/login": ("rolled back by an error", ["public.audit"]),
    "/guest/login": ("commit behind an error", ["public.audit"]),
}
WITHOUT_WARNING = (
    "/orders",
    "/guest/orders",
    "/one-commit",
    "/guest/one-commit",
    "/exception-blocks",
    "/guest/exception-blocks",
    "/steps",
    "/invalid",
    "/redirect",
)


@pytest.mark.parametrize(
    "installation, copies", [("extension", "1"), ("portable", "1"), ("extension", "3")]
)
def test_several_commits_and_a_commit_behind_an_error_get_a_warning(start, copies):
    proxy = start("--json", "--copies", copies)
    for path in *WARNINGS, *WITHOUT_WARNING:
        proxy.post(path)
    report = proxy.report()
    assert sorted(warnings_of(report)) == sorted(
        (f"POST {path}", *warning) for path, warning in WARNINGS.items()
    )
    assert all("atomic: false" in warning["remedy"] for warning in report["warnings"])


def test_commits_of_a_view_in_django_are_counted(django_proxy):
    for view in "two_statements", "two_transactions", "one_transaction":
        django_proxy.post(f"/{view}")
    assert [warning[0] for warning in warnings_of(django_proxy.report())] == [
        "POST /two_statements",
        "POST /two_transactions",
    ]


def test_warning_does_not_fail_the_run(start):
    proxy = start()
    proxy.post("/checkout")
    status, out = proxy.stop()
    assert (status, "POST /checkout: several commits\n" in out) == (0, True)


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_run_that_passes_calls_no_route_safe(start, options):
    proxy = start(*options)
    proxy.post("/orders")
    status, out = proxy.stop()
    assert status == 0
    for words in "not prove that it is safe", "locks", "events", "caches", "requests without a key":
        assert words in out
