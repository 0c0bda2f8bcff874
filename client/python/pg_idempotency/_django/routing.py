"""Finds the view of a request before Django does, and lets Django reuse that result."""

import functools

from django.conf import settings
from django.core.handlers.base import BaseHandler
from django.http import HttpRequest
from django.urls import Resolver404, ResolverMatch, resolve, set_urlconf
from django.utils.module_loading import import_string

from pg_idempotency._django import private

FOUND = "idempotency_found"  # an attribute of the request: what we searched for, and its match


def is_last(middleware: object) -> bool:
    return any(import_string(name) is type(middleware) for name in settings.MIDDLEWARE[-1:])


def find_view(request: HttpRequest, is_final: bool) -> ResolverMatch | None:
    """is_final says that no later middleware can change the result, as with another language."""
    target = _target_of(request)
    try:
        match = resolve(*target)
    except Resolver404:
        return None
    if is_final:
        _offer_matches()
        setattr(request, FOUND, (target, match))
    return match


def forget_match(request: HttpRequest) -> None:
    """For a request that has waited, or whose converters have to read in our transaction."""
    vars(request).pop(FOUND, None)


def _target_of(request: HttpRequest) -> tuple[str, object]:
    return request.path_info, getattr(request, "urlconf", None) or settings.ROOT_URLCONF


def _take_match(request: HttpRequest) -> ResolverMatch | None:
    target, match = vars(request).pop(FOUND, (None, None))
    if match is None or target != _target_of(request):
        return None
    if hasattr(request, "urlconf"):
        set_urlconf(request.urlconf)  # for reverse()
    request.resolver_match = match
    return match


@functools.cache  # once
def _offer_matches() -> None:
    private.django_before_search(BaseHandler, _take_match)
