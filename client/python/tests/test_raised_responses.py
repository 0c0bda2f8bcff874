"""A success that a handler raises counts like the same response when it is returned."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

import django.http
import fastapi
import flask
import pytest
from database import effects, new_key
from django.conf import settings
from django.test import override_settings
from django.utils.deprecation import MiddlewareMixin

BODY = "<p>Thank you.</p>"


class Early(Exception):
    """Its argument is the response."""


class SendEarly(MiddlewareMixin):
    def process_exception(self, request: Any, exception: Exception) -> Any:
        return exception.args[0] if isinstance(exception, Early) else None


@pytest.mark.parametrize("atomic", [True, False])
@pytest.mark.parametrize("status", [201, 303])
@pytest.mark.parametrize("kind", ["django", "flask"])
def test_raised_page_is_not_an_error_page(
    start: Callable[..., Any], kind: str, status: int, atomic: bool
) -> None:
    service, key, headers = start(kind, atomic=atomic), new_key(), {"Location": "/thanks"}

    @service.handle
    def handler(context: Any) -> None:
        context.write("order")
        if kind == "flask":
            flask.abort(flask.Response(BODY, status, headers))
        raise Early(django.http.HttpResponse(BODY, status=status, headers=headers))

    with override_settings(MIDDLEWARE=[f"{__name__}.SendEarly", *settings.MIDDLEWARE]):
        responses = [service.post(key) for _ in range(2)]
    assert [(one.status, one.text) for one in responses] == [(status, BODY)] * 2
    assert (responses[1].is_replay, effects()) == (True, ["order"])


@pytest.mark.parametrize("status, count", [(303, 1), (429, 1), (500, 0)])
def test_exception_that_only_a_middleware_of_fastapi_handles_is_named(
    start: Callable[..., Any], status: int, count: int, caplog: Any
) -> None:
    service = start("fastapi")

    @service.app.exception_handler(Exception)  # the outermost middleware calls it
    def respond(request: Any, error: Exception) -> fastapi.Response:
        return fastapi.Response(status_code=status)

    @service.handle
    def handler(context: Any) -> None:
        context.write("order")
        raise Early

    with contextlib.suppress(Early):  # Starlette raises it again for the server
        service.post()
    assert caplog.text.count("that only a middleware") == count
