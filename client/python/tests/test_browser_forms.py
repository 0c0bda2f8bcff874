"""Forms whose key is in a hidden field, in Django and Flask."""

from __future__ import annotations

import io
import json
import re
import types
import unittest
import uuid
from collections.abc import Callable, Iterator
from typing import NamedTuple
from urllib.parse import urlencode

import manual
import psycopg2
import pytest
from database import sql
from django.core.files.uploadhandler import MemoryFileUploadHandler
from django.db import connection
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect as django_redirect
from django.template import Library, engines
from django.test import Client, override_settings
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from docstrings import example_of
from flask import Flask, abort, redirect, render_template_string, request
from flask.typing import ResponseReturnValue
from sqlalchemy import create_engine, text

import pg_idempotency.flask
from pg_idempotency import forms
from pg_idempotency._base.keys import principal_id

PAGE = '<form method="post"><input name="sku">{{ FIELD }}{{ FIELD }}</form>'
FIELD, MISSING = "idempotency_key", "missing"
URLENCODED, MULTIPART = "application/x-www-form-urlencoded", "multipart/form-data"


class Response(NamedTuple):
    status: int
    kind: str
    text: str


Send = Callable[..., Response]

flask_app = Flask(__name__)
flask_engine = create_engine("postgresql+psycopg2://")
Session = pg_idempotency.flask.idempotency(
    flask_app, flask_engine, principal=lambda request: 42, atomic=True
)


@flask_app.route("/form", methods=["GET", "POST"])
def flask_form() -> ResponseReturnValue:
    sku = request.form.get("sku")
    if sku == MISSING:
        abort(404)
    if not sku:
        return render_template_string(PAGE.replace("FIELD", "idempotency_field()"))
    with Session.begin() as session:
        session.execute(text("INSERT INTO records VALUES (:sku)"), {"sku": sku})
    return redirect("/thanks", 303)


@flask_app.post("/raw")
def flask_raw() -> str:
    return str(len(request.stream.read()))


def log_in(
    get_response: Callable[[HttpRequest], HttpResponse],
) -> Callable[[HttpRequest], HttpResponse]:
    def middleware(request: HttpRequest) -> HttpResponse:
        request.user = types.SimpleNamespace(pk=42, is_authenticated=True)
        return get_response(request)

    return middleware


def django_form(request: HttpRequest) -> HttpResponse:
    sku = request.POST.get("sku")
    if sku == MISSING:
        raise Http404
    if not sku:
        page = PAGE.replace("{{ FIELD }}", "{% idempotency_field %}")
        return HttpResponse(engines["django"].from_string(page).render({}, request))
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO records VALUES (%s)", [sku])
    return django_redirect("/thanks")


@csrf_exempt
def django_upload(request: HttpRequest) -> HttpResponse:
    request.upload_handlers = [MemoryFileUploadHandler(request)]
    return HttpResponse(request.POST["sku"])


urlpatterns = [
    path("form", django_form),
    path("upload", django_upload),
    path("ignore", lambda request: HttpResponse("ignored")),
]


# Clients. The boundary of an upload differs in each request, as that of a browser does.
def encoded(values: dict[str, str], kind: str) -> dict[str, str]:
    if kind == MULTIPART:
        boundary = uuid.uuid4().hex
        parts = [
            f'--{boundary}\r\nContent-Disposition: form-data; name="{name}"'
            + '; filename="a.txt"' * (name == "file")
            + f"\r\n\r\n{value}\r\n"
            for name, value in values.items()
        ]
        return {
            "data": "".join(parts) + f"--{boundary}--\r\n",
            "content_type": f"{kind}; boundary={boundary}",
        }
    return {
        "data": json.dumps(values) if "json" in kind else urlencode(values),
        "content_type": kind,
    }


def send_to_flask(
    values: dict[str, str] | None = None, kind: str = URLENCODED, header: str | None = None
) -> Response:
    client = flask_app.test_client()
    response = (
        client.get("/form")
        if values is None
        else client.post(
            "/form", **encoded(values, kind), headers={"Idempotency-Key": header} if header else {}
        )
    )
    return Response(response.status_code, response.content_type, response.text)


def send_to_django(
    values: dict[str, str] | None = None, kind: str = URLENCODED, header: str | None = None
) -> Response:
    headers = {"HTTP_IDEMPOTENCY_KEY": header} if header else {}
    response = (
        Client().get("/form")
        if values is None
        else Client().post("/form", **encoded(values, kind), **headers)
    )
    return Response(
        response.status_code, response.headers.get("Content-Type", ""), response.content.decode()
    )


def keys_in(response: Response) -> list[str]:
    version_7 = "[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}"
    return re.findall(
        f'<input type="hidden" name="idempotency_key" value="({version_7})">', response.text
    )


def records() -> list[str]:
    return sql("SELECT sku FROM records ORDER BY sku")


@pytest.fixture(params=["django", "flask"])
def send(request: pytest.FixtureRequest) -> Send:
    return {"django": send_to_django, "flask": send_to_flask}[request.param]


@pytest.fixture(autouse=True)
def project(own_database: None) -> Iterator[None]:
    sql("CREATE TABLE IF NOT EXISTS records (sku text); TRUNCATE records")
    templates = {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "OPTIONS": {"builtins": ["pg_idempotency.templatetags.pg_idempotency"]},
    }
    with override_settings(
        ROOT_URLCONF=__name__,
        MIDDLEWARE=[f"{__name__}.log_in", "pg_idempotency.django.IdempotencyMiddleware"],
        TEMPLATES=[templates],
    ):
        yield


def test_each_field_has_a_key_of_its_own(send: Send) -> None:
    keys = keys_in(send()) + keys_in(send())
    assert len(set(keys)) == 4 and keys[0][:8] == keys[3][:8]


def test_large_upload_makes_one_record(send: Send) -> None:
    values = {FIELD: keys_in(send())[0], "sku": "large", "file": "x" * 3_000_000}
    assert [send(values, MULTIPART).status // 100 for _ in range(2)] == [3, 3] and records() == [
        "large"
    ]


@pytest.mark.parametrize("send", ["flask"], indirect=True)
def test_flask_warns_of_a_field_behind_a_large_file(send: Send) -> None:
    with unittest.TestCase().assertLogs("pg_idempotency") as log:
        send({"sku": "large", "file": "x" * 3_000_000, FIELD: keys_in(send())[0]}, MULTIPART)
    assert "before the files" in log.output[0]


def test_a_view_of_flask_can_read_a_large_upload_itself() -> None:
    body = (
        b'--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
        + b"x" * 3_000_000
        + b"\r\n--b--\r\n"
    )
    response = flask_app.test_client().post(
        "/raw", data=body, content_type=f"{MULTIPART}; boundary=b"
    )
    assert response.text == str(len(body))


def test_another_value_gets_a_page(send: Send) -> None:
    key = keys_in(send())[0]
    send({"sku": "A-1", FIELD: key})
    status, kind, page = send({"sku": "B-2", FIELD: key})
    assert (
        (status, kind) == (422, "text/html; charset=utf-8")
        and "<h1>You have already sent this form</h1>" in page
        and records() == ["A-1"]
    )
    ours = dict(forms.pages)
    exec(example_of(forms), {"forms": forms})
    page = send({"sku": "B-2", FIELD: key}).text
    forms.pages.update(ours)
    assert "<h1>Vous avez déjà envoyé ce formulaire</h1>" in page


def set_wait_timeout(duration: str) -> None:
    """The setting holds only in new connections."""
    sql("SELECT idempotency_configure('wait_timeout', %s)", duration)
    flask_engine.dispose()
    connection.close()


def test_request_that_is_still_running_gets_a_page(send: Send) -> None:
    key = keys_in(send())[0]
    set_wait_timeout("50ms")
    with psycopg2.connect("") as other:
        other.cursor().execute(
            "SELECT idempotency_begin(%s, %s, 'x', sha256(''))", [principal_id(42), key]
        )
        status, kind, page = send({"sku": "A-1", FIELD: key})
        other.rollback()
    set_wait_timeout("10s")
    assert (status, kind) == (
        409,
        "text/html; charset=utf-8",
    ) and "<h1>Your request is still running</h1>" in page
    assert send({"sku": "A-1", FIELD: key}).status // 100 == 3 and records() == ["A-1"]


def test_json_has_no_such_field(send: Send) -> None:
    key = keys_in(send())[0]
    assert send({"sku": "A-1", FIELD: key}, "application/json").status == 200 and not sql(
        "SELECT key FROM idempotency_keys"
    )


def test_error_page_stays_a_page(send: Send) -> None:
    key = keys_in(send())[0]
    status, kind, _ = send({"sku": MISSING, FIELD: key})
    assert (
        status == 404
        and kind.startswith("text/html")
        and send({"sku": "A-1", FIELD: key}).status // 100 == 3
    )


def test_django_view_has_upload_handlers_of_its_own() -> None:
    for size in 10, 3_000_000:
        response = Client().post(
            "/upload", **encoded({"sku": "A-1", "file": "x" * size}, MULTIPART)
        )
        assert (response.status_code, response.content) == (200, b"A-1")


def test_django_click_that_another_one_has_ended() -> None:
    class Ended(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            raise OSError("the client has gone")

    for size in 10, 3_000_000:
        options = {**encoded({"file": "x" * size}, MULTIPART), "wsgi.input": Ended()}
        assert Client().post("/ignore", **options).content == b"ignored"


register = Library()


@register.inclusion_tag("form.html")
def order_button() -> dict[str, object]:
    return {}


@pytest.mark.parametrize(
    "page",
    ['{% include "form.html" %}', '{% include "form.html" only %}', "{% order_button %}"],
    ids=["include", "include only", "inclusion tag"],
)
def test_double_click_on_the_form_of_the_readme_writes_once(page: str) -> None:
    readme = {"INSTALLED_APPS": [], "MIDDLEWARE": []}
    exec(manual.example("django-settings"), readme)
    loader = "django.template.loaders.locmem.Loader", {"form.html": manual.example("django-form")}
    templates = {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "OPTIONS": {"builtins": [__name__], "loaders": [loader]},
    }
    with override_settings(INSTALLED_APPS=readme["INSTALLED_APPS"], TEMPLATES=[templates]):
        forms_of_page = engines["django"].from_string(page * 2).render()

    first, second = keys_in(Response(200, "text/html", forms_of_page))
    for key in (first, first, second):
        assert send_to_django({FIELD: key, "sku": "A-1"}).status == 302
    assert records() == ["A-1", "A-1"]
