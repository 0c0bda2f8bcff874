"""A run whose requests were turned away has checked nothing."""

import pytest
from tool import sql


def after_one_order(proxy, *paths):
    for path in "/orders", *paths:
        proxy.post(path)
    return proxy


def test_statuses_behind_wrote_nothing_are_printed(start):
    _, out = after_one_order(start(), "/status/403", "/status/404", "/search").stop()
    assert "wrote nothing     2 POST /status/*: status 403, status 404\n" in out
    assert "wrote nothing     1 POST /search: status 200\n" in out


def test_json_has_the_statuses(start):
    report = after_one_order(start("--json"), "/status/403", "/status/404").report()
    assert [line["statuses"] for line in report["routes"]] == [[403, 404], [201]]


@pytest.mark.parametrize(
    "status", [200, 302, 400, 401, 403, 404, 429]
)  # 200 has the errors of GraphQL
def test_run_that_was_mostly_turned_away_does_not_pass(start, status):
    exit_status, out = after_one_order(start(), *[f"/status/{status}"] * 2).stop()
    assert (exit_status, "rejected 2 of 3 requests" in out) == (1, True)


def test_half_of_the_requests_can_be_turned_away(start):
    report = after_one_order(start("--json"), "/status/403").report()
    assert (report["passed"], report["turned_away"]) == (True, 1)


@pytest.mark.parametrize("status, passes", [(422, True), (404, True), (401, False), (403, False)])
def test_route_that_has_served_a_request_can_reject_others_but_not_the_login(start, status, passes):
    proxy = start("--json")
    for query in "?good", "", "":
        proxy.post(f"/status/{status}{query}")
    assert proxy.report()["passed"] == passes


def test_status_can_be_expected(start):
    assert (
        after_one_order(start("--expect-status", "403"), "/status/403", "/status/403").stop()[0]
        == 0
    )


def test_changes_between_the_requests_are_named(start):
    proxy = start("--json")
    sql("INSERT INTO audit VALUES ('early')")
    proxy.post("/orders")
    sql("INSERT INTO job_queue VALUES ('late')")
    assert proxy.report()["unattributed_tables"] == ["public.audit", "public.job_queue"]


def test_report_survives_tests_that_drop_the_schema(start):
    proxy = after_one_order(start())
    sql("DROP SCHEMA idempotency_verify CASCADE")
    assert proxy.stop()[0] == 0
