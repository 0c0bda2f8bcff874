"""The options routes, guest, tenant and header, in each framework."""

import datetime
import json
import pathlib
import re
from urllib.parse import unquote

import django.test
import manual
import pytest
from database import effects, fail_with, new_key, sql, stored_keys
from services import Response

from pg_idempotency.django import IdempotencyMiddleware
from pg_idempotency._exchange.routes import Routes, Rules

PACKAGE = pathlib.Path(__file__).resolve().parents[1]
VECTORS = json.loads((PACKAGE / "../../tests/vectors/routes.json").read_text())
CONFLICT = fail_with("serialization_failure")


def write(context):
    context.write(new_key())


@pytest.fixture
def with_rules(start, kind):
    return lambda **rules: start(kind, routes={"POST /*/:name": rules})


def test_patterns_match_as_the_vectors_say():
    for case in VECTORS["matches"]:
        routes = Routes({case["pattern"]: {"exclude": True}})
        rules = routes.rules_for(case["method"], case["target"].encode())
        assert rules.exclude == case["matches"], case


def test_patterns_match_below_a_prefix_as_the_vectors_say():
    for case in VECTORS["prefixed"]:
        routes = Routes({case["pattern"]: {"exclude": True}})
        routed = unquote(case["target"].partition("?")[0][len(case["prefix"]) :])
        rules = routes.rules_for(case["method"], case["target"].encode(), routed)
        assert rules.exclude == case["matches"], case


def test_host_in_the_target_is_not_part_of_the_path():
    assert Routes({"/a": {"exclude": True}}).rules_for("POST", b"http://localhost/a").exclude


@pytest.mark.parametrize("pattern", VECTORS["invalid"])
def test_invalid_pattern_is_refused(pattern):
    with pytest.raises(ValueError, match=re.escape(repr(pattern))):
        Routes({pattern: {}})


@pytest.mark.parametrize(
    "rules",
    [
        True,
        {"keyRequired": True},
        {"exclude": "no"},
        {"ttl": 30},
        {"ttl": " "},
        {"ttl": datetime.timedelta(0)},
        {"ignored_fields": "/a"},
        {"ignored_fields": ["a"]},
        {"ignored_fields": [1]},
    ],
    ids=str,
)
def test_invalid_rule_is_refused(rules):
    with pytest.raises(ValueError, match="'/orders'.*key_required"):
        Routes({"/orders": rules})


def test_later_pattern_overrides_rule_by_rule():
    routes = Routes({"/**": {"exclude": True, "ttl": "1 day"}, "/a": {"exclude": False}})
    assert routes.rules_for("POST", b"/a") == Rules(ttl="1 day")


def test_routes_of_the_readme_are_valid():
    settings = {}
    exec(manual.example("django-routes"), settings)
    assert Routes(settings["IDEMPOTENCY_ROUTES"]).rules_for("POST", b"/webhooks/a").exclude


def test_setting_of_django_is_checked_at_the_start():
    with django.test.override_settings(IDEMPOTENCY_ROUTES={"orders": {}}):
        with pytest.raises(ValueError, match="'orders'"):
            IdempotencyMiddleware(print)


def test_excluded_route_has_no_principal_key_or_warning(start, kind, caplog):
    service = start(kind, principal=lambda request: 1 / 0, routes={"/**": {"exclude": True}})
    service.handle(write)
    key = new_key()
    assert [service.post(key).status for _ in range(2)] == [201, 201]
    assert (len(effects()), stored_keys(), caplog.messages) == (2, 0, [])


def test_excluded_route_has_no_transaction(with_rules):
    service = with_rules(exclude=True)
    service.handle(lambda context: context.write("attempt") or Response(403))
    assert (service.post().status, effects()) == (403, ["attempt"])


def test_excluded_route_runs_its_hooks(with_rules):
    service, calls = with_rules(exclude=True), []
    service.handle(lambda context: context.on_commit(lambda: calls.append("mail")))
    assert (service.post().status, calls) == (201, ["mail"])


def test_required_key_is_missing(with_rules):
    service = with_rules(key_required=True)
    service.handle(write)
    assert (service.post(False).status, service.runs) == (400, 0)
    assert service.post(False, method="PUT").status == 201


def test_required_key_does_not_concern_anonymous_requests(start, kind, caplog):
    nobody = None if kind == "django" else lambda request: None
    service = start(kind, principal=nobody, routes={"/**": {"key_required": True}})
    service.handle(write)
    assert (service.post(False).status, caplog.messages) == (201, [])


def test_ttl_can_be_a_timedelta(with_rules):
    service = with_rules(ttl=datetime.timedelta(days=30, hours=1))
    service.handle(write)
    service.post()
    assert sql("SELECT (expires_at - now()) FROM idempotency_keys")[0].days == 30


def test_one_time_secret_is_not_replayed(with_rules):
    service, key = with_rules(one_time_secret=True), new_key()
    service.handle(write)
    assert [service.post(key).status for _ in range(2)] == [201, 409]


def test_key_from_before_an_ignored_field_still_replays(start, kind):
    key = new_key()
    for routes in {}, {"/**": {"ignored_fields": ["/at"]}}:
        service = start(kind, path="/before", routes=routes)
        service.handle(write)
        response = service.post(key, b'{"at": 1}')
    assert response.is_replay


def test_steps_from_before_an_ignored_field_are_not_repeated(start, kind):
    key, runs = new_key(), []

    def handler(context):
        context.step("one", lambda: runs.append("step"))
        runs.append("handler")
        assert len(runs) > 2, "the first request fails after its step"

    for routes in {}, {"/**": {"ignored_fields": ["/at"]}}:
        service = start(kind, path="/before", routes=routes)
        service.handle_in_steps(handler)
        response = service.post(key, b'{"at": 1}')
    assert (response.status, runs) == (201, ["step", "handler", "handler"])


@pytest.mark.parametrize("single_attempt", [True, False])
def test_single_attempt_is_accepted_and_changes_nothing(with_rules, single_attempt):
    service = with_rules(single_attempt=single_attempt)
    service.handle(lambda context: context.execute(CONFLICT))
    assert (service.post().status, service.runs) == (503, 1)


@pytest.mark.parametrize("has_committed, status", [(True, 201), (False, 503)])
def test_package_asks_after_a_lost_commit(start, monkeypatch, has_committed, status):
    service = start("flask")

    def lose_commit(connection):
        monkeypatch.undo()
        if has_committed:
            connection.commit()
        connection.close()
        connection.commit()

    @service.handle
    def handler(context):
        write(context)
        monkeypatch.setattr(service.engine.dialect, "do_commit", commit_of_request)

    def commit_of_request(pooled):
        is_ours = type(pooled.dbapi_connection).__module__.startswith("psycopg")
        return lose_commit(pooled.dbapi_connection) if is_ours else pooled.commit()

    assert (service.post().status, service.runs, len(effects())) == (status, 1, has_committed)


def test_guest_gets_its_own_replays_and_nobody_elses(start, kind):
    service = start(
        kind,
        principal=lambda request: request.headers.get("User"),
        guest=lambda request: request.headers.get("Cart"),
    )
    service.handle(write)
    key, without_id = new_key(), [{"Cart": ""}, {"Cart": ""}, {}]
    new = [{"Cart": "7"}, {"Cart": "8"}, {"User": "7", "Cart": "7"}, *without_id]
    replays = [
        service.post(key, headers=one).is_replay for one in [*new, {"Cart": "7"}, {"User": "7"}]
    ]
    assert replays == [False] * len(new) + [True, True]


def test_tenant_without_a_text_of_its_own_is_an_error(start, kind, caplog):
    service = start(kind, tenant=lambda request: object())
    service.handle(write)
    assert (service.post().status, service.runs) == (500, 0)
    assert "tenant() returned" in caplog.text


def test_other_header_replaces_the_usual_one(start, kind):
    service, key = start(kind, header="X-Request-Key"), new_key()
    service.handle(write)
    assert [service.post(key).is_replay for _ in range(2)] == [False, False]
    headers = {"X-Request-Key": key}
    assert [service.post(headers=headers).is_replay for _ in range(2)] == [False, True]


def test_invalid_header_is_refused_at_the_start(start):
    with pytest.raises(ValueError, match="header"):
        start("flask", header="Request Key")
