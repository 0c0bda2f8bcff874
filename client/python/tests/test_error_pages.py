"""The pages that Django, Flask or the application make of an exception."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import flask
import pytest
import services
from database import effects, new_key
from django.conf import settings
from django.core.exceptions import BadRequest, PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse
from django.test import override_settings
from django.utils.deprecation import MiddlewareMixin

Start = Callable[..., Any]
NOTICE = "<p>The hall is full.</p>"


class Full(Exception):
    """Its argument is the status of the notice."""


class Notices(MiddlewareMixin):
    def process_exception(self, request: HttpRequest, error: Exception) -> HttpResponse | None:
        has_status = error.args and isinstance(error.args[0], int)
        return HttpResponse(NOTICE, status=error.args[0]) if has_status else None


@pytest.fixture(autouse=True)
def notices() -> Iterator[None]:
    with override_settings(MIDDLEWARE=[f"{__name__}.Notices", *settings.MIDDLEWARE]):
        yield


def fail_with(service: Any, error: Exception, after_write: bool = False) -> None:
    @service.handle
    def handler(context: Any) -> None:
        if after_write:
            context.write("attempt")
        raise error


def page_of(response: services.Response) -> tuple[object, ...]:
    return response.status, response.headers["Content-Type"], response.text


@pytest.mark.parametrize("atomic", [True, False])
@pytest.mark.parametrize("error", [Full(409), Full(422), Full(503), Http404(410)], ids=repr)
def test_django_keeps_the_page_of_a_middleware(
    start: Start, error: Exception, atomic: bool
) -> None:
    service = start("django", atomic=atomic)
    fail_with(service, error)
    assert page_of(service.post()) == (error.args[0], "text/html; charset=utf-8", NOTICE)


@pytest.mark.parametrize("atomic", [True, False])
def test_flask_keeps_the_page_that_a_view_aborts_with(start: Start, atomic: bool) -> None:
    service = start("flask", atomic=atomic)
    service.handle(lambda context: flask.abort(flask.Response(NOTICE, 409)))
    assert page_of(service.post()) == (409, "text/html; charset=utf-8", NOTICE)


@pytest.mark.parametrize("error", [Http404(), PermissionDenied(), BadRequest(), Full()], ids=repr)
def test_own_commits_keep_the_error_page_of_django(start: Start, error: Exception) -> None:
    service = start("django", atomic=False)
    fail_with(service, error)
    assert page_of(service.post()) == page_of(service.post(key=False))


@pytest.mark.parametrize("error", [Http404(), PermissionDenied(), BadRequest()], ids=repr)
def test_one_transaction_turns_the_error_page_of_django_into_a_problem(
    start: Start, error: Exception
) -> None:
    service = start("django", atomic=True)
    fail_with(service, error)
    assert service.post().headers["Content-Type"] == "application/problem+json"


def test_own_commits_keep_the_error_page_of_flask(start: Start) -> None:
    service = start("flask", atomic=False)
    service.handle(lambda context: flask.abort(404))
    assert page_of(service.post()) == page_of(service.post(key=False))


def test_own_commits_replay_a_custom_error_page_that_follows_a_write(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    def forbidden(request: HttpRequest, exception: Exception) -> HttpResponse:
        return HttpResponse(NOTICE, status=403)

    monkeypatch.setattr(services, "handler403", forbidden, raising=False)
    service, key = start("django", atomic=False), new_key()
    fail_with(service, PermissionDenied(), after_write=True)
    first, retry = service.post(key), service.post(key)
    assert page_of(first) == page_of(retry) == (403, "text/html; charset=utf-8", NOTICE)
    assert (retry.is_replay, effects()) == (True, ["attempt"])
