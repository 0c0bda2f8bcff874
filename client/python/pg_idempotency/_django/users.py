"""Finds the user of a Django request before the view runs.

REST framework and Django Ninja authenticate inside of the view, which is too late for the claim of
the key, so we run their authentication earlier.
"""

import functools
import inspect
import sys
import uuid
from typing import Any, cast

from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, JsonResponse
from django.utils.module_loading import import_string

from pg_idempotency._base.keys import Models, derived_key, is_empty
from pg_idempotency._django import private
from pg_idempotency._django.rest_framework import api_user_of, is_api_view
from pg_idempotency._django.view import Refused
from pg_idempotency._exchange.messages import is_refusal

HAS_RUN = "idempotency_has_authenticated"  # an attribute of the request

_models_of = functools.lru_cache(maxsize=None)(Models)


def user_id_of(request: HttpRequest) -> object:
    """Returns None for an anonymous request."""
    function = getattr(settings, "IDEMPOTENCY_PRINCIPAL", None)
    if function is not None:
        return _id_from(import_string(function) if isinstance(function, str) else function, request)
    operation = private.ninja_operation(request.resolver_match.func, request.method)
    if operation is None:
        return _pk_of(user_of(request), "The authentication")
    if not operation.auth_callbacks:
        return getattr(getattr(request, "user", None), "pk", None)
    return _ninja_user_id(request, operation)


def user_of(request: HttpRequest) -> Any:
    """The user of the session, or else that of Django REST framework. There may be none."""
    view, user = request.resolver_match.func, getattr(request, "user", None)
    if not is_api_view(view):
        return user
    if user is not None and user.is_authenticated:
        return user
    setattr(request, HAS_RUN, True)
    try:
        return api_user_of(request) or user
    except Exception as error:
        if _is_of_rest_framework(error):
            _stop_unless_refusal(error)
        elif not is_refusal(getattr(error, "status_code", 500)):
            raise
        return user  # the view sends the error


def has_run_authentication(request: HttpRequest) -> bool:
    """Whether we have run that of REST framework or django-ninja, so that no user can be late."""
    return hasattr(request, HAS_RUN)


def _id_from(function: Any, request: HttpRequest) -> object:
    """The function of the application returns a user, an id or None."""
    try:
        user = function(request)
        if not user:
            return None
        return _pk_of(user, "IDEMPOTENCY_PRINCIPAL") if hasattr(user, "pk") else user
    except Exception as error:
        if _is_of_rest_framework(error):
            _stop_unless_refusal(error)
        elif not _refuses_credentials(error):
            raise  # it may pass a moment later, and the view would then run without its key
        return None  # the view sends the error


def _pk_of(user: Any, function: str) -> object:
    for label in private.django_model_labels(user)[:1]:
        _models_of(function).note(label)
    return getattr(user, "pk", None)


def _is_of_rest_framework(error: Exception) -> bool:
    module = sys.modules.get("rest_framework.exceptions")
    return module is not None and isinstance(error, module.APIException)


def _stop_unless_refusal(error: Any) -> None:
    """Responds as REST framework would, because the view could pass and run without its key."""
    if is_refusal(error.status_code):
        return
    detail, wait = error.detail, getattr(error, "wait", None)
    content = detail if isinstance(detail, (list, dict)) else {"detail": detail}
    headers = {"Retry-After": str(wait)} if wait else {}
    raise Refused(JsonResponse(content, safe=False, status=error.status_code, headers=headers))


def _refuses_credentials(error: Exception) -> bool:
    invalid_token = getattr(sys.modules.get("jwt"), "InvalidTokenError", PermissionDenied)  # PyJWT
    return isinstance(error, (PermissionDenied, invalid_token))


def _ninja_user_id(request: HttpRequest, operation: Any) -> object:
    session_user = getattr(request, "user", None)
    setattr(request, HAS_RUN, True)
    try:
        authenticate = private.ninja_authentication(operation, request)
        if inspect.iscoroutinefunction(authenticate):
            authenticate = cast(Any, async_to_sync)(authenticate)
        error = authenticate(request)
        user = getattr(request, "user", None)
    finally:
        vars(request).pop("user", None)  # the view authenticates again
        if session_user is not None:
            request.user = session_user
    if error is not None:
        if not is_refusal(error.status_code):
            raise Refused(error)
        return None  # the view sends the error
    result, user_id = vars(request).pop("auth"), getattr(user, "pk", None)
    if user is not session_user and not is_empty(user_id):
        return user_id
    result_id = _id_of(result)
    return user_id if result_id is None else result_id


def _id_of(result: Any) -> object:
    """The id in request.auth of django-ninja, which can be anything."""
    if not is_empty(getattr(result, "pk", None)):
        labels = private.django_model_labels(result)
        is_user = not labels or settings.AUTH_USER_MODEL.lower() in labels
        return result.pk if is_user else derived_key("model", labels[0], str(result.pk))
    if isinstance(result, (str, int, uuid.UUID)) and result is not True and result != "":
        return derived_key("auth", str(result))  # it is often the token itself
    return None
