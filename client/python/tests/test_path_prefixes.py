"""A rule means the same where the application is served below a prefix, or is mounted."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import django.test
import fastapi
import pytest
from asgiref.sync import async_to_sync
from database import new_key

import pg_idempotency.fastapi
from pg_idempotency import observers

Start = Callable[..., Any]
REQUIRED = {"key_required": True}  # a 400 shows that a rule has matched


def write(context: Any) -> None:
    context.write(new_key())


def status_below(service: Any, kind: str, script_name: str, sent_prefix: str) -> int:
    """A proxy may have removed a part of the prefix, so sent_prefix is what the server got."""
    path = f"{service.path}/a"
    environ = {"SCRIPT_NAME": script_name, "RAW_URI": sent_prefix + path}
    if kind == "flask":
        return service.app.test_client().post(path, environ_overrides=environ).status_code
    with service.options():
        return django.test.Client().post(path, **environ).status_code


@pytest.mark.parametrize(
    "pattern, sent_prefix, status",
    [
        ("POST /shop/*", "/app/v1", 400),
        ("POST /shop/*", "/v1", 400),
        ("POST /shop/*", "", 400),
        ("POST /app/v1/shop/*", "/app/v1", 400),
        ("POST /v1/shop/*", "/app/v1", 201),
    ],
)
@pytest.mark.parametrize("kind", ["django", "flask"])
def test_rule_below_a_script_name(
    start: Start, kind: str, pattern: str, sent_prefix: str, status: int
) -> None:
    service = start(kind, path="/shop", routes={pattern: REQUIRED})
    service.handle(write)
    assert status_below(service, kind, "/app/v1", sent_prefix) == status


def test_rule_of_django_below_a_root_path(start: Start) -> None:
    service = start("django", path="/shop", routes={"POST /shop/*": REQUIRED})
    service.handle(write)

    async def post() -> Any:
        scope = {"method": "POST", "path": "/app/shop/a", "raw_path": b"/app/shop/a"}
        return await django.test.AsyncClient().request(**scope, root_path="/app", headers=[])

    with service.options():
        assert async_to_sync(post)().status_code == 400


def mounted_at(prefix: str, inner: fastapi.FastAPI) -> fastapi.FastAPI:
    outer = fastapi.FastAPI()
    outer.mount(prefix, inner)
    return outer


@pytest.mark.parametrize("pattern", ["POST /shop/*", "POST /v1/shop/*"])
@pytest.mark.parametrize("prefix", ["/v1", "/shop"])
def test_rule_of_a_route_class_below_a_mount_point(start: Start, pattern: str, prefix: str) -> None:
    service = start("fastapi", path="/shop", routes={pattern.replace("/v1", prefix): REQUIRED})
    service.handle(write)
    service.app, service.path = mounted_at(prefix, service.app), f"{prefix}/shop"
    assert service.post(False).status == 400


def serve_login(service: Any, **options: Any) -> None:
    """Serves /app/auth/token. The application that we protect has /auth, and is mounted itself."""
    auth = fastapi.FastAPI()
    auth.post("/token")(service.endpoint_of(write))
    protected = mounted_at("/auth", auth)
    pg_idempotency.fastapi.protect(protected, service.engine, **options)
    service.app, service.path = mounted_at("/app", protected), "/app/auth"


@pytest.mark.parametrize(
    "pattern, status", [("/auth/token", 400), ("/app/auth/token", 400), ("/token", 201)]
)
def test_rule_names_the_path_within_the_protected_application(
    start: Start, pattern: str, status: int
) -> None:
    """A rule for its own /token must not reach that of another application."""
    service = start("fastapi")
    serve_login(service, principal=lambda request: "someone", routes={pattern: REQUIRED})
    assert service.post(False, name="token").status == status


def test_log_names_a_mounted_route_as_a_rule_would(start: Start, caplog: Any) -> None:
    service = start("fastapi")
    serve_login(service, principal=lambda request: None)
    assert service.post(name="token").status == 201
    assert "POST /auth/token got an Idempotency-Key" in caplog.text


def test_action_of_a_mounted_route_stays_that_of_stored_keys(start: Start) -> None:
    service, events = start("fastapi"), []
    serve_login(service, principal=lambda request: "someone")
    observers.append(events.append)
    try:
        assert json.loads(service.post(name="token").text) == {}
    finally:
        observers.remove(events.append)
    assert {event.action for event in events} == {"POST /token"}
