"""Reads the hidden field and the body of a request of Django, and leaves both to the view."""

from __future__ import annotations

import contextlib
import io
from typing import Any

from django.core.exceptions import RequestDataTooBig
from django.http import QueryDict, UnreadablePostError
from django.http.multipartparser import MultiPartParserError
from django.http.request import RawPostDataException

from pg_idempotency import private, wsgi
from pg_idempotency.fingerprint import ParsedForm, Request
from pg_idempotency.form_parts import MULTIPART, URLENCODED
from pg_idempotency.forms import FIELD, TYPES


def form_keys_of(request: Any) -> list[str]:
    """Returns the values of the hidden field."""
    if request.content_type in TYPES:
        with contextlib.suppress(UnreadablePostError):  # the client has gone
            if _may_have_field(request):
                return list(_fields_of(request).getlist(FIELD))
    return []


def has_unread_field(request: Any) -> bool:
    """Whether the view has read a form with a key that form_keys_of left to it."""
    form = private.django_read_form(request)
    return bool(request.content_type == MULTIPART and form and form.get(FIELD))


def described(request: Any) -> Request:
    """Returns the request for the fingerprint. A large upload is not in memory."""
    is_upload = request.content_type == MULTIPART
    try:
        body = request.body
    except (RequestDataTooBig, RawPostDataException):
        if not is_upload:
            raise
        body = None
    return Request(
        method=request.method,
        path=path_of(request),
        query=request.META.get("QUERY_STRING", "").encode(),
        content_type=request.META.get("CONTENT_TYPE", ""),
        body=body,
        form=_upload_of(request, body) if is_upload else None,
        older_path=_wsgi_path_of(request),
    )


def path_of(request: Any) -> str:
    """The path as the client sent it."""
    raw_path = getattr(request, "scope", {}).get("raw_path")  # on ASGI
    return str(raw_path, "latin-1").partition("?")[0] if raw_path else _wsgi_path_of(request)


def _wsgi_path_of(request: Any) -> str:
    return wsgi.path_of(request.META, request.get_full_path())


def _may_have_field(request: Any) -> bool:
    try:
        return FIELD.encode() in request.body
    except RawPostDataException:  # another middleware has read the form
        return True
    except RequestDataTooBig:  # a view without CSRF protection can have upload handlers of its own
        is_exempt = getattr(request.resolver_match.func, "csrf_exempt", False)
        return bool(request.content_type == MULTIPART and not is_exempt)


def _fields_of(request: Any) -> Any:
    """Django reads only the form of a POST, and leaves other methods to the view."""
    if request.method == "POST":
        return request.POST
    try:
        if request.content_type == URLENCODED:
            return QueryDict(request.body, encoding=request.encoding)
        return request.parse_file_upload(request.META, io.BytesIO(request.body))[0]
    except (RawPostDataException, RequestDataTooBig, MultiPartParserError):
        return QueryDict()


def _upload_of(request: Any, body: bytes | None) -> ParsedForm:
    if request.method != "POST":
        source = request if body is None else io.BytesIO(body)
        private.django_set_form(request, *request.parse_file_upload(request.META, source))
    texts = [(field, value) for field, values in request.POST.lists() for value in values]
    files = [
        (field, file.name, file.content_type, file)
        for field, all_files in request.FILES.lists()
        for file in all_files
    ]
    return ParsedForm(texts, files)
