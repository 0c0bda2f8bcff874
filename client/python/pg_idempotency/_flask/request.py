"""Reads the hidden key field and the body of a Flask request. The view can still read both.

The first use of request.stream or request.form fixes their size limits, which a view may still want
to set. So we read the WSGI input, put its bytes back, and parse a copy of the request.

The functions take the request itself, and not the proxy flask.request.
"""

import copy
import io
import itertools
import re
from typing import Any, BinaryIO
from urllib.parse import quote

import flask
from werkzeug.exceptions import ClientDisconnected
from werkzeug.wsgi import get_input_stream

from pg_idempotency._exchange.routes import Routes, Rules, wsgi_bytes_of, wsgi_path_of
from pg_idempotency._fingerprint import bodies, forms
from pg_idempotency._fingerprint.bodies import MULTIPART, Body
from pg_idempotency._fingerprint.fingerprint import ParsedForm, Request
from pg_idempotency._fingerprint.form_parts import check_fields
from pg_idempotency._fingerprint.forms import FIELD, TYPES
from pg_idempotency._fingerprint.limits import BeyondLimit, Limits
from pg_idempotency._flask import private
from pg_idempotency._servers import wsgi_input

FIELD_NAME = re.compile(rb"idempotency(_|%5[Ff])key")  # some clients escape the underscore
# In the environ: the bytes of a short form, because the authentication may use up its stream.
SHORT_FORM = "pg_idempotency.form"


def rules_of(routes: Routes, source: flask.Request) -> Rules:
    path = wsgi_path_of(source.environ, lambda: quote(source.script_root + source.path))
    return routes.rules_of(source, source.method, wsgi_bytes_of(path), source.path)


def early_form_keys(request: flask.Request, limits: Limits) -> list[str]:
    """Returns the values of the hidden field. In a long form, it has to come before the files."""
    if request.mimetype not in TYPES:
        return []
    if has_read_form(request):
        return request.form.getlist(FIELD)
    content = private.flask_read_body(request)
    if content is None:
        content = _peek(request)
        if len(content) >= forms.START:
            return forms.keys_in(
                request.headers["Content-Type"], content, is_whole=False, limits=limits
            )
        request.environ[SHORT_FORM] = content
    if not FIELD_NAME.search(content):
        return []
    keys = forms.keys_beyond_limits(request.headers["Content-Type"], content, limits)
    if keys is not None:
        return keys
    duplicate = with_form(request, Body(content))
    try:
        return duplicate.form.getlist(FIELD)
    finally:
        flask.Request.close(duplicate)  # its attribute close may belong to the original


def has_read_form(request: flask.Request) -> bool:
    return "form" in vars(request)


def keep_body(request: flask.Request) -> Body:
    """Reads the body, so that the view can read it again. Raises TooLarge."""
    content_type = request.headers.get("Content-Type", "")
    bodies.check_length(content_type, request.headers.get("Content-Length"))
    content = private.flask_read_body(request) or request.environ.get(SHORT_FORM)
    body = Body(content, bodies.limit_of(content_type))
    body.close_with(request)
    if content is None:
        stream = request.stream if _has_stream(request) else private.flask_new_stream(request)
        body.add_all(bodies.pieces_from(stream.read))
    if wsgi_input.has_broken_off(request.environ):
        raise ClientDisconnected(wsgi_input.BROKEN_OFF)
    _set_input(request, body.open())
    return body


def form_keys_of(source: flask.Request, body: Body, limits: Limits) -> list[str]:
    """Returns the values of the hidden field in the whole form. Raises TooLarge."""
    if source.mimetype not in TYPES:
        return []
    if _may_parse_form(source, body, limits):
        return source.form.getlist(FIELD)
    return forms.keys_in_body(source.headers["Content-Type"], body, limits)


def _may_parse_form(source: flask.Request, body: Body, limits: Limits) -> bool:
    """Whether Werkzeug may parse a form for us. Raises TooLarge for an upload, which needs that."""
    try:
        check_fields(source.headers["Content-Type"], body, limits)
    except BeyondLimit:
        if source.mimetype == MULTIPART:
            raise
        return False
    return True


def _set_input(request: flask.Request, stream: BinaryIO) -> None:
    """The next reader of the body gets this stream."""
    if _has_stream(request):
        setattr(request, "stream", stream)
    else:
        request.environ["wsgi.input"] = stream


def with_form(request: flask.Request, body: Body) -> flask.Request:
    """Returns the request if somebody has read its form, or else a copy whose form we can read."""
    if has_read_form(request):
        return request
    duplicate = copy.copy(request)  # it has the limits of the request
    setattr(duplicate, "stream", body.open())
    if body.size < (request.content_length or 0):  # Werkzeug 2 would blame the client for the rest
        setattr(duplicate, "content_length", body.size)
    return duplicate


def described(
    source: flask.Request, is_copy: bool, body: Body, is_by_field: bool, limits: Limits
) -> Request:
    """Returns the request for the fingerprint. If somebody has read a form, its bytes are gone."""
    is_gone = body.size == 0 and bool(source.form or source.files)
    # Stored keys cover only the parts of a long form with the hidden field, and not its bytes.
    is_long_form = source.mimetype in TYPES and (source.content_length or 0) >= forms.START
    is_gone |= is_long_form and is_by_field and _may_parse_form(source, body, limits)
    form = None
    if is_gone or source.mimetype == MULTIPART:
        files: list[Any] = [
            (field, file.filename, file.content_type, file.stream)
            for field, file in source.files.items(multi=True)
        ]
        form = ParsedForm(list(source.form.items(multi=True)), files, is_copy)
    return Request(
        method=source.method,
        path=wsgi_path_of(source.environ, lambda: quote(source.path)),
        query=source.query_string,
        content_type=source.headers.get("Content-Type", ""),
        body=None if is_gone else body,
        form=form,
        content_encoding=source.headers.get("Content-Encoding", ""),
        limits=limits,
    )


def _has_stream(request: flask.Request) -> bool:
    return "stream" in vars(request)


def _peek(request: flask.Request) -> bytes:
    """Returns the start of the body, which the next reader gets again."""
    stream = request.stream if _has_stream(request) else get_input_stream(request.environ)
    rest = bodies.pieces_from(stream.read)
    start = bytearray()
    while len(start) < forms.START and (piece := next(rest, b"")):
        start += piece
    if start:
        _set_input(request, io.BufferedReader(bodies.Reader(itertools.chain([bytes(start)], rest))))
    return bytes(start)
