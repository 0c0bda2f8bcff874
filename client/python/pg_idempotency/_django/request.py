"""Reads the hidden key field and the body of a Django request. The view can still read both."""

import contextlib
import io
import sys
from collections.abc import Callable, Iterator
from typing import Any, BinaryIO

from django.conf import settings
from django.core.exceptions import BadRequest, RequestDataTooBig
from django.core.files.uploadhandler import MemoryFileUploadHandler, TemporaryFileUploadHandler
from django.http import HttpRequest, QueryDict, UnreadablePostError
from django.http.multipartparser import MultiPartParser, MultiPartParserError
from django.http.request import RawPostDataException
from django.utils.datastructures import MultiValueDict

from pg_idempotency._django import private
from pg_idempotency._exchange.routes import wsgi_path_of
from pg_idempotency._fingerprint import bodies, form_parts
from pg_idempotency._fingerprint.bodies import MULTIPART, URLENCODED, Body
from pg_idempotency._fingerprint.fingerprint import ParsedForm, Request
from pg_idempotency._fingerprint.forms import FIELD, TYPES, keys_beyond_limits, keys_in_body
from pg_idempotency._fingerprint.limits import Limits
from pg_idempotency._servers import wsgi_input

IN_MEMORY = 5 * 2**19  # bytes, the default of DATA_UPLOAD_MAX_MEMORY_SIZE
# Attributes of a request, for the bodies that we have read from it.
BODY = "idempotency_body"
WSGI_INPUT = "idempotency_wsgi_input"


def header_of(request: HttpRequest, name: str) -> str | None:
    """Like request.headers.get(), whose first use copies all headers."""
    if "headers" in vars(request):  # a middleware may have replaced them
        value: str | None = request.headers.get(name)
    else:
        value = request.META.get(wsgi_input.variable_of(name))
    return value


def form_keys_of(request: HttpRequest, has_header: bool, limits: Limits = Limits()) -> list[str]:
    """Returns the values of the hidden field. Raises TooLarge only for a request with a key."""
    if request.content_type not in TYPES:
        return []
    if has_header:
        _check_length(request)
    with contextlib.suppress(UnreadablePostError):  # the client has gone
        if _is_long_but_allowed(request):
            max_size = _limit_of(request) if has_header else sys.maxsize
            return _keys_of_long_form(request, max_size, limits)
        if _may_have_field(request):
            return _keys_of_form(request, limits)
    return []


def has_unread_field(request: HttpRequest) -> bool:
    """Whether the view has read a form with a key that form_keys_of left to it."""
    form = private.django_read_form(request)
    return bool(request.content_type == MULTIPART and form and form.get(FIELD))


def described(request: HttpRequest, limits: Limits = Limits()) -> Request:
    """The request for the fingerprint. Raises TooLarge, RequestDataTooBig or BadRequest."""
    request = private.django_plain_request(request)
    content_type, limit = _content_type_of(request), _limit_of(request)
    bodies.check_size(_length_of(request) or 0, limit)
    rewind(request)  # the authentication may have read it
    body = _body_of(request)
    if body is not None:
        bodies.check_size(body.size, limit)
    form = _upload_of(request, body, limits) if request.content_type == MULTIPART else None
    if body is not None and body.size == 0 and _is_chunked_on_wsgi(request):
        body = _keep(request, WSGI_INPUT, request.META["wsgi.input"].read, limit)
    if wsgi_input.has_broken_off(request.META):
        if form is not None:
            form.close()
        raise BadRequest(wsgi_input.BROKEN_OFF)
    rewind(request)
    path_in_meta = _path_in_meta(request)
    return Request(
        method=request.method,
        path=_path_in_scope(request) or path_in_meta,
        query=request.META.get("QUERY_STRING", "").encode(),
        content_type=content_type,
        body=None if form is not None and _counts_as_parsed(request) else body,
        form=form,
        older_path=path_in_meta,
        content_encoding=header_of(request, "Content-Encoding") or "",
        limits=limits,
    )


@contextlib.contextmanager
def keeping_body(request: HttpRequest) -> Iterator[None]:
    """An authentication may read the stream, as OAuth Toolkit does. Only then do we keep a copy."""
    request = private.django_plain_request(request)
    stream = private.django_stream(request)

    def pieces() -> Iterator[bytes]:
        private.django_swap_stream(request, stream)
        body = _keep(request, BODY, request.read, _limit_of(request))
        private.django_swap_stream(request, copy)
        yield from body.pieces()

    copy = io.BufferedReader(bodies.Reader(pieces()))
    if not private.django_has_read_body(request):
        private.django_swap_stream(request, copy)
    try:
        yield
    finally:
        if private.django_stream(request) is copy:
            private.django_swap_stream(request, stream)
        rewind(request)


def rewind(request: HttpRequest) -> None:
    """Lets the next reader read the body from its beginning."""
    request = private.django_plain_request(request)
    if hasattr(request, BODY):
        private.django_set_stream(request, getattr(request, BODY).open())
    if hasattr(request, WSGI_INPUT):
        request.META["wsgi.input"] = getattr(request, WSGI_INPUT).open()


def path_of(request: HttpRequest) -> str:
    """The path as the client sent it."""
    return _path_in_scope(request) or _path_in_meta(request)


def _path_in_scope(request: HttpRequest) -> str:
    """Only ASGI has one."""
    raw_path = getattr(request, "scope", {}).get("raw_path") or b""
    return str(raw_path, "latin-1").partition("?")[0]


def _path_in_meta(request: HttpRequest) -> str:
    return wsgi_path_of(request.META, request.get_full_path)


def _content_type_of(request: HttpRequest) -> str:
    """With its parameters."""
    return str(request.META.get("CONTENT_TYPE", ""))


def _length_of(request: HttpRequest) -> int | None:
    try:
        return int(request.META["CONTENT_LENGTH"])
    except KeyError, ValueError:
        return None


def _limit_of(request: HttpRequest) -> int:
    return bodies.limit_of(_content_type_of(request))


def _check_length(request: HttpRequest) -> None:
    bodies.check_size(_length_of(request) or 0, _limit_of(request))


def _exceeds_limit_of_django(size: int) -> bool:
    limit = settings.DATA_UPLOAD_MAX_MEMORY_SIZE
    return limit is not None and size > limit


def _is_long_but_allowed(request: HttpRequest) -> bool:
    """Whether request.body could read more into memory than we want to hold."""
    if private.django_has_read_body(request):
        return False
    length = _length_of(request)
    return length is None or (length > IN_MEMORY and not _exceeds_limit_of_django(length))


def _is_chunked_on_wsgi(request: HttpRequest) -> bool:
    """Django takes such a body for empty, but a view can read it from the server."""
    return _length_of(request) is None and bool(request.META.get("wsgi.input_terminated"))


def _keep(request: HttpRequest, attribute: str, read: Callable[[int], bytes], limit: int) -> Body:
    """Reads a stream to its end, unless we have done that before."""
    if not hasattr(request, attribute):
        body = Body(limit=limit)
        body.close_with(request)
        body.add_all(bodies.pieces_from(read))
        setattr(request, attribute, body)
        rewind(request)
    kept: Body = getattr(request, attribute)
    return kept


def _body_of(request: HttpRequest) -> Body | None:
    """Returns None for an upload whose bytes are gone."""
    is_upload = request.content_type == MULTIPART
    # Django's limit applies only to request.body, so a view that streams can take a longer body.
    is_long = _is_long_but_allowed(request) or _exceeds_limit_of_django(_length_of(request) or 0)
    if (is_long or is_upload) and not private.django_has_read_body(request):
        return _keep(request, BODY, request.read, _limit_of(request))
    try:
        body = Body(request.body)
    except RequestDataTooBig, RawPostDataException:
        if not is_upload:
            raise
        return None
    setattr(request, BODY, body)
    return body


def _keys_of_long_form(request: HttpRequest, max_size: int, limits: Limits) -> list[str]:
    body = _keep(request, BODY, request.read, max_size)
    if not form_parts.contains(body, FIELD.encode()):
        return []
    return keys_in_body(_content_type_of(request), body, limits)


def _keys_of_form(request: HttpRequest, limits: Limits) -> list[str]:
    keys = None
    if not _has_parsed_form(request):
        with contextlib.suppress(RawPostDataException, RequestDataTooBig):
            keys = keys_beyond_limits(_content_type_of(request), request.body, limits)
    return list(_fields_of(request).getlist(FIELD)) if keys is None else keys


def _may_have_field(request: HttpRequest) -> bool:
    try:
        return FIELD.encode() in request.body
    except RawPostDataException:  # another middleware has read the form
        return True
    except RequestDataTooBig:  # a view without CSRF protection can have upload handlers of its own
        is_exempt = getattr(request.resolver_match.func, "csrf_exempt", False)
        return bool(request.content_type == MULTIPART and not is_exempt)


def _fields_of(request: HttpRequest) -> QueryDict:
    """Django reads only the form of a POST, and leaves other methods to the view."""
    is_post = request.method == "POST"
    if is_post and (request.content_type == URLENCODED or _has_parsed_form(request)):
        return request.POST
    try:
        if request.content_type == URLENCODED:
            return QueryDict(request.body, encoding=request.encoding)
        fields, files = _parsed_copy(request, io.BytesIO(request.body))
        _form_of(fields, files, is_copy=True).close()
        return fields
    except RawPostDataException, RequestDataTooBig:
        return request.POST if is_post else QueryDict()
    except MultiPartParserError:
        return QueryDict()


def _has_parsed_form(request: HttpRequest) -> bool:
    return request.method == "POST" and private.django_read_form(request) is not None


def _counts_as_parsed(request: HttpRequest) -> bool:
    """Stored keys cover only the parts of an upload that is too long for request.body.

    Django cleans up the names of files, so the bytes could give a retry another fingerprint.
    """
    is_encoded = "Content-Encoding" in request.headers  # Django's parser finds no parts in it
    return _exceeds_limit_of_django(_length_of(request) or 0) and not is_encoded


def _upload_of(request: HttpRequest, body: Body | None, limits: Limits) -> ParsedForm | None:
    """Returns None for a broken upload, which is left to the view."""
    if body is not None:
        form_parts.check_fields(_content_type_of(request), body, limits)
    if body is None or _has_parsed_form(request):
        return _form_of(request.POST, request.FILES, is_copy=False)
    try:
        return _form_of(*_parsed_copy(request, body.open()), is_copy=True)
    except MultiPartParserError:
        return None


def _parsed_copy(request: HttpRequest, upload: BinaryIO) -> tuple[QueryDict, MultiValueDict]:
    """Returns fields and files. request.POST would keep the view from choosing upload handlers."""
    handlers = [MemoryFileUploadHandler(), TemporaryFileUploadHandler()]
    fields, files = MultiPartParser(request.META, upload, handlers, request.encoding).parse()
    return fields, files


def _form_of(fields: QueryDict, files: MultiValueDict, is_copy: bool) -> ParsedForm:
    parts = [(field, file.name, file.content_type, file) for field, file in _pairs_of(files)]
    return ParsedForm(_pairs_of(fields), parts, is_copy)


def _pairs_of(values: MultiValueDict) -> list[tuple[str, Any]]:
    return [(field, value) for field, of_field in values.lists() for value in of_field]
