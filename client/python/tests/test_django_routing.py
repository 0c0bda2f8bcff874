"""Django searches its routes once if it can, and builds nothing that a request leaves unused."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest
from django.conf import settings
from django.test import override_settings
from django.urls.resolvers import RoutePattern

import pg_idempotency
from pg_idempotency._exchange.exchange import Exchange
from pg_idempotency._exchange.turns import Turns


@pytest.fixture
def kind() -> str:
    return "django"


@pytest.fixture
def searches() -> Iterator[mock.Mock]:
    """The route of the newest service comes first, so each search tries one pattern."""
    with mock.patch.object(
        RoutePattern, "match", autospec=True, side_effect=RoutePattern.match
    ) as match:
        yield match


def passing(get_response: Callable[..., Any]) -> Callable[..., Any]:
    return get_response


@pytest.mark.parametrize("atomic", [True, False])
def test_only_one_transaction_causes_a_second_search(
    start: Any, searches: mock.Mock, keyed: bool, atomic: bool
) -> None:
    service = start("django", atomic=atomic)
    service.handle(lambda context: context.write("order"))
    assert (service.post(keyed).status, searches.call_count) == (201, 2 if keyed and atomic else 1)


def test_routes_are_searched_again_after_a_wait(start: Any, searches: mock.Mock) -> None:
    """A row that a converter has loaded would be old."""
    service = start("django", atomic=False)
    service.handle(lambda context: context.write("order"))
    with mock.patch.object(Turns, "try_turn", return_value=False):
        assert (service.post().status, searches.call_count) == (201, 2)


def test_routes_are_searched_again_after_a_later_middleware(
    service: Any, searches: mock.Mock
) -> None:
    """That middleware may choose the language of the patterns, or the tenant for a converter."""
    service.handle(lambda context: None)
    with override_settings(MIDDLEWARE=[*settings.MIDDLEWARE, f"{__name__}.passing"]):
        assert (service.post(False).status, searches.call_count) == (201, 2)


def test_path_that_changes_after_our_search_counts(start: Any, keyed: bool) -> None:
    def routes(request: Any) -> None:
        request.path_info += "-changed"

    seen: list[dict[str, str]] = []
    service = start("django", routes=routes)
    service.handle(lambda context: seen.append(context.request.resolver_match.kwargs))
    assert (service.post(keyed).status, seen) == (201, [{"name": "a-changed"}])


def test_request_without_a_key_builds_no_exchange(service: Any) -> None:
    service.handle(lambda context: context.write("order"))
    with mock.patch.object(Exchange, "__init__", side_effect=AssertionError):
        assert service.post(False).status == 201


def test_view_without_a_key_can_use_its_context(service: Any) -> None:
    seen: list[str] = []

    @service.handle
    def handler(context: Any) -> None:
        pg_idempotency.current().on_commit(lambda: seen.append(context.idempotency.correlation_id))

    assert (service.post(False, headers={"Correlation-Id": "c-1"}).status, seen) == (201, ["c-1"])
