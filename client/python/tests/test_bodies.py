"""Bodies that are long, chunked, compressed or deeply nested."""

import asyncio
import contextlib
import gzip
import hashlib
import io
import itertools
import json
import os
import pathlib
import re
import resource
import zlib

import fastapi
import pytest
from database import effects, keyed_fingerprint, new_key, sql, stored_fingerprints
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.test import override_settings
from services import JSON, SERVICES, Response
from sqlalchemy.util import await_only
from starlette.responses import StreamingResponse

from pg_idempotency._fingerprint import bodies
from pg_idempotency._fingerprint.fingerprint import Request, fingerprint

MB = 2**20
BINARY = "application/octet-stream"
URLENCODED = "application/x-www-form-urlencoded"
BOUNDARY = "b" * 70
MULTIPART = f"multipart/form-data; boundary={BOUNDARY}"


@pytest.fixture(params=[*SERVICES, "django-asgi"])
def server_kind(request):
    return request.param


@pytest.fixture
def shop(start, server_kind):
    """A service that gets its requests as streams. Django's own limit is off."""
    service = start(server_kind.replace("-asgi", ""))
    service.kind, service.sent = server_kind, 0
    with override_settings(DATA_UPLOAD_MAX_MEMORY_SIZE=None):
        yield service


def send(shop, key, media_type, pieces, length=None):
    """Sends a body in pieces, without a Content-Length unless it is given."""

    def counted():
        for piece in pieces:
            shop.sent += len(piece)
            yield piece

    headers = {"Content-Type": media_type, "Host": "shop.test"}
    headers.update({"Idempotency-Key": key} if key else {})
    headers.update({} if length is None else {"Content-Length": str(length)})
    to_server = send_by_wsgi if shop.kind in ("django", "flask") else send_by_asgi
    status, headers, body = to_server(shop, headers, counted())
    return Response(status, {name.title(): value for name, value in headers}, body.decode())


def send_by_wsgi(shop, headers, pieces):
    names = {name: name.upper().replace("-", "_") for name in headers}
    environ = {
        ("" if name.startswith("Content") else "HTTP_") + names[name]: value
        for name, value in headers.items()
    }
    environ.update(REQUEST_METHOD="POST", PATH_INFO=f"{shop.path}/a", SERVER_PORT="80")
    environ.update({"wsgi.url_scheme": "http", "wsgi.input_terminated": True})
    environ["wsgi.input"] = io.BufferedReader(bodies.Reader(pieces))
    started = []
    app = shop.app if shop.kind == "flask" else WSGIHandler()
    with contextlib.closing(app(environ, lambda *start: started.extend(start))) as parts:
        return int(started[0][:3]), started[1], b"".join(parts)


def send_by_asgi(shop, headers, pieces):
    async def parts():
        for piece in pieces:
            yield piece

    if shop.kind == "django-asgi":
        shop.app = ASGIHandler()
    call = SERVICES["fastapi"].call(shop, "POST", f"{shop.path}/a", headers, parts())
    return getattr(shop, "wait_for", asyncio.run)(call)


def megabytes(count, letter=b"x"):
    return itertools.repeat(letter * 2**16, count * 16)


def upload(pieces, parameters='name="file"; filename="a.txt"'):
    """Returns the pieces and the length."""
    start = f"--{BOUNDARY}\r\nContent-Disposition: form-data; {parameters}\r\n\r\n".encode()
    whole = [start, *pieces, f"\r\n--{BOUNDARY}--\r\n".encode()]
    return whole, sum(map(len, whole))


def wait(shop, awaitable):
    return await_only(awaitable) if shop.kind == "fastapi-async" else shop.wait_for(awaitable)


def size_of_stream(shop, request):
    async def count():
        return sum([len(piece) async for piece in request.stream()])

    if shop.kind.startswith("fastapi"):
        return wait(shop, count())
    stream = request.stream if shop.kind == "flask" else request
    if shop.kind == "django" and "CONTENT_LENGTH" not in request.META:
        stream = request.META["wsgi.input"]
    return sum(map(len, bodies.pieces_from(stream.read)))


def size_of_file(shop, request):
    async def read_form():
        return await request.form()

    if shop.kind.startswith("fastapi"):
        file = wait(shop, read_form())["file"].file
    else:
        file = (request.files if shop.kind == "flask" else request.FILES)["file"]
    with contextlib.closing(file):
        return sum(map(len, bodies.pieces_from(file.read)))


def respond_with(shop, measure):
    shop.handle(lambda context: Response(201, text=str(measure(shop, context.request))))


@contextlib.contextmanager
def memory_cap(more_megabytes):
    status = pathlib.Path("/proc/self/status").read_text()
    used = int(re.search(r"VmData:\s*(\d+)", status)[1]) * 1024
    before = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (used + more_megabytes * MB, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, before)


def fingerprint_of(shop, *covered):
    digest = hashlib.sha256(f"POST\n{shop.path}/a\n".encode())
    for piece in covered:
        digest.update(piece)
    return keyed_fingerprint(digest.hexdigest())


def open_temporary_files():
    links = (os.path.realpath(path) for path in pathlib.Path("/proc/self/fd").iterdir())
    return {link for link in links if link.endswith("(deleted)")}


def test_long_upload_needs_little_memory(shop):
    respond_with(shop, size_of_file)
    with memory_cap(70):
        response = send(shop, new_key(), MULTIPART, *upload(megabytes(80)))
    assert (response.status, response.text) == (201, str(80 * MB))
    content = hashlib.sha256(b"x" * 80 * MB).hexdigest().encode()
    assert stored_fingerprints() == [
        fingerprint_of(shop, b"file 7:file[0] 5:a.txt 64:%b\n" % content)
    ]


@pytest.mark.parametrize("length", [80 * MB, None], ids=["length", "chunked"])
def test_long_body_needs_little_memory_and_leaves_no_file(shop, length):
    respond_with(shop, size_of_stream)
    before = open_temporary_files()
    with memory_cap(70):
        response = send(shop, new_key(), JSON, megabytes(80, b"1"), length)
    assert (response.status, response.text) == (201, str(80 * MB))
    assert stored_fingerprints() == [fingerprint_of(shop, *megabytes(80, b"1"))]
    assert shop.kind == "django-asgi" or open_temporary_files() <= before  # Django has its own


@pytest.mark.parametrize("is_parsed_before", [False, True])
@pytest.mark.parametrize("server_kind", ["django", "flask"])
def test_upload_that_breaks_off_in_the_parser_of_the_framework_spends_nothing(
    shop, is_parsed_before
):
    def principal(request):
        if is_parsed_before:
            getattr(request, "files" if shop.kind == "flask" else "FILES")
        return "someone"

    shop.principal = principal
    respond_with(shop, size_of_file)
    key, (pieces, length) = new_key(), upload(megabytes(1))
    with override_settings(DATA_UPLOAD_MAX_MEMORY_SIZE=1000):
        assert (send(shop, key, MULTIPART, pieces[:8], length).status, shop.runs) == (400, 0)
        assert send(shop, key, MULTIPART, pieces, length).status == 201


@pytest.mark.parametrize("server_kind", ["django"])
def test_body_that_the_application_has_made_shorter_has_not_broken_off(shop):
    def principal(request):
        request._body = request.body.strip()
        request._stream = io.BytesIO(request.body)
        return "someone"

    shop.principal = principal
    shop.handle(lambda context: None)
    assert send(shop, new_key(), JSON, [b"{}  "], 4).status == 201


def test_endless_response_is_not_collected_beyond_its_limit(shop):
    parts = [b"x" * MB] * 10_000
    shop.handle(lambda context: context.write("order") or Response(200, text=parts))
    with memory_cap(200):
        assert send(shop, new_key(), JSON, [b"{}"], 2).status == 500
    assert effects() == []


def assert_too_large(shop, response):
    assert (response.status, shop.runs) == (413, 0)
    assert response.headers["Content-Type"] == "application/problem+json"
    assert "content_too_large" in response.text


@pytest.mark.parametrize(
    "media_type, length",
    [(BINARY, 2**31 + 1), (MULTIPART, 2**31 + 1), (URLENCODED, 64 * MB + 1)],
)
def test_length_over_the_limit_is_refused_before_the_body_is_read(shop, media_type, length):
    shop.handle(lambda context: None)
    assert_too_large(shop, send(shop, new_key(), media_type, megabytes(8), length))
    assert shop.kind == "django-asgi" or shop.sent < 2 * MB  # Django reads before any middleware


@pytest.mark.parametrize("media_type", [BINARY, MULTIPART, URLENCODED])
def test_chunked_body_is_refused_at_the_limit(shop, monkeypatch, media_type):
    monkeypatch.setattr(bodies, "PARSED_MAX" if media_type == URLENCODED else "BODY_MAX", 3 * MB)
    shop.handle(lambda context: None)
    assert_too_large(shop, send(shop, new_key(), media_type, megabytes(8)))
    assert shop.kind == "django-asgi" or shop.sent < 4 * MB


def test_long_text_fields_are_refused(shop, monkeypatch):
    monkeypatch.setattr(bodies, "PARSED_MAX", 3 * MB)
    shop.handle(lambda context: None)
    assert_too_large(shop, send(shop, new_key(), MULTIPART, *upload(megabytes(4), 'name="text"')))


@pytest.mark.parametrize("media_type", [BINARY, MULTIPART, URLENCODED])
@pytest.mark.parametrize("size", [0, 4], ids=["short", "long"])
def test_request_without_a_key_has_no_limit_and_keeps_its_stream(
    shop, monkeypatch, media_type, size
):
    monkeypatch.setattr(bodies, "BODY_MAX", 2 * MB)
    monkeypatch.setattr(bodies, "PARSED_MAX", 2 * MB)
    respond_with(shop, size_of_stream)
    response = send(shop, None, media_type, [b"a=", *megabytes(size)], size * MB + 2)
    assert response.text == str(size * MB + 2)


@pytest.mark.parametrize("size", [0, 3], ids=["short", "long"])
def test_handler_reads_the_whole_stream(shop, size):
    sizes = []

    @shop.handle
    def handler(context):
        sizes.append(size_of_stream(shop, context.request))

    assert send(shop, new_key(), BINARY, [b"ab", *megabytes(size)], size * MB + 2).status == 201
    assert sizes == [size * MB + 2]


def test_body_without_a_length_counts(shop):
    respond_with(shop, size_of_stream)
    key, five, six = new_key(), b'{"amount": 5}', b'{"amount": 6}'
    assert send(shop, key, JSON, [five[:4], five[4:]]).text == str(len(five))
    assert send(shop, key, JSON, [six]).status == 422
    assert send(shop, key, JSON, [five], len(five)).is_replay


def test_hidden_field_of_a_long_form_is_a_key(shop):
    respond_with(shop, size_of_file)
    field, _ = upload([new_key().encode()], 'name="idempotency_key"')
    pieces = [*field[:-1], b"\r\n", *upload(megabytes(3))[0]]
    first, second = (send(shop, None, MULTIPART, pieces, sum(map(len, pieces))) for _ in range(2))
    assert (first.text, second.is_replay) == (str(3 * MB), True)


def post_encoded(service, key, body, encoding="gzip"):
    return service.post(key, body, headers={"Content-Encoding": encoding})


@pytest.mark.parametrize(
    "encoding, body",
    [
        ("gzip", gzip.compress(b'{"a":1}', mtime=2)),
        ("X-Gzip", gzip.compress(b'{"a"') + gzip.compress(b":1.0}")),
        ("deflate", zlib.compress(b'{"a":1}')),
        ("identity", b'{"a":1}'),
    ],
    ids=["again", "two members", "deflate", "plain"],
)
def test_retry_that_is_compressed_in_another_way_is_replayed(service, encoding, body):
    service.handle(lambda context: None)
    key = new_key()
    assert post_encoded(service, key, gzip.compress(b'{"a": 1}', mtime=1)).status == 201
    assert post_encoded(service, key, body, encoding).is_replay
    assert post_encoded(service, key, gzip.compress(b'{"a": 2}', mtime=1)).status == 422


def test_handler_gets_a_compressed_body_as_it_was_sent(start, kind):
    service, body = start(kind), gzip.compress(b"x" * 1000)
    service.kind = kind
    respond_with(service, size_of_stream)
    assert post_encoded(service, True, body).text == str(len(body))


@pytest.mark.parametrize(
    "body",
    [b"plain", gzip.compress(b"cut")[:-3], gzip.compress(b"x" * (MB + 1))],
    ids=["not gzip", "cut off", "over the limit"],
)
def test_body_that_cannot_be_decoded_counts_as_it_was_sent(service, monkeypatch, body):
    monkeypatch.setattr(bodies, "PARSED_MAX", MB)
    service.handle(lambda context: None)
    assert post_encoded(service, True, body).status == 201
    assert stored_fingerprints() == [fingerprint_of(service, body)]


def test_key_of_a_compressed_body_in_format_3_is_replayed(service):
    service.handle(lambda context: None)
    key, body = new_key(), gzip.compress(b"{}")
    post_encoded(service, key, body)
    old = fingerprint(Request("POST", f"{service.path}/a", body=bodies.Body(body)))
    plain_row = "request_sha256 = decode(%s, 'hex'), response_status = 201, response_body = '{}'"
    sql(f"UPDATE idempotency_keys SET {plain_row}", old)
    assert post_encoded(service, key, body).is_replay


@pytest.mark.parametrize("has_secret", [False, True], ids=["stored", "secret"])
def test_deeply_nested_json_is_no_error(service, has_secret):
    document = "[" * 100_000 + "]" * 100_000

    @service.handle
    def handler(context):
        if has_secret:
            context.idempotency.one_time_secret()
        return Response(201, text=document)

    response = service.post(body=document.encode())
    assert (response.status, response.text) == (201, document)


@pytest.mark.parametrize("kind", ["fastapi"])
def test_status_that_a_stream_chooses_late_counts(service):
    class Failing(StreamingResponse):
        async def stream_response(self, send):
            await send({"type": "http.response.start", "status": 503, "headers": []})
            await send({"type": "http.response.body", "body": b"later"})

    @service.app.post(service.path + "/a")
    def endpoint():
        service.execute("INSERT INTO effects VALUES ('order')")
        return Failing(iter([]))

    assert (service.post().status, effects()) == (503, [])


@pytest.mark.parametrize("kind", ["fastapi"])
def test_background_task_can_read_the_body(service):
    seen = []

    @service.app.post(service.path + "/a")
    async def endpoint(request: fastapi.Request, tasks: fastapi.BackgroundTasks):
        async def read():
            seen.append(len(await request.body()))

        tasks.add_task(read)

    before = open_temporary_files()
    assert (service.post(body=b"x" * 2 * MB).status, seen) == (200, [2 * MB])
    assert open_temporary_files() <= before


@pytest.mark.parametrize("kind", ["fastapi"])
def test_short_body_outlives_its_request(service):
    requests = []
    service.handle(lambda context: requests.append(context.request))
    service.post()
    assert service.wait_for(requests[0].body()) == b"{}"


@pytest.mark.parametrize("kind", ["fastapi"])
def test_request_class_that_decompresses_still_does(service):
    class GzipRequest(fastapi.Request):
        async def body(self):
            return gzip.decompress(await super().body())

    class GzipRoute(service.app.router.route_class):
        def get_route_handler(self):
            handler = super().get_route_handler()

            async def decompressing(request):
                return await handler(GzipRequest(request.scope, request.receive))

            return decompressing

    def endpoint(order: dict):
        return order

    service.app.router.route_class = GzipRoute
    service.app.post(service.path + "/a")(endpoint)
    assert json.loads(post_encoded(service, True, gzip.compress(b'{"a":1}')).text) == {"a": 1}


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_stream_can_refill_its_buffer(service):
    class Refilled(list):
        def __iter__(self):
            buffer = bytearray(2)
            for letter in b"abc":
                buffer[:] = [letter] * 2
                yield memoryview(buffer)

    service.handle(lambda context: Response(200, {"Content-Type": BINARY}, Refilled()))
    assert service.post().text == "aabbcc"


@pytest.mark.parametrize("media_type", [JSON, URLENCODED])
@pytest.mark.parametrize(
    "server_kind, length", [("django", 2000), ("django-asgi", 2000), ("django-asgi", None)]
)
def test_limit_of_django_applies_to_a_view_that_reads_the_body(shop, media_type, length):
    shop.handle(lambda context: context.request.body and None)
    request = media_type, [b"1" * 2000], length
    with override_settings(DATA_UPLOAD_MAX_MEMORY_SIZE=1000):
        assert send(shop, new_key(), *request).status == 400
    with override_settings(DATA_UPLOAD_MAX_MEMORY_SIZE=2000):
        assert send(shop, new_key(), *request).status == 201
