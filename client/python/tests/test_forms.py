"""The hidden field with the key of a form."""

import uuid
from urllib.parse import urlencode

import pytest
from database import effects, new_key
from django.views.decorators.csrf import csrf_exempt
from fastapi import Form, UploadFile

FIELD = "idempotency_key"
LARGE = "x" * 3_000_000


def urlencoded(fields):
    return {"body": urlencode(fields).encode(), "media_type": "application/x-www-form-urlencoded"}


def multipart(fields):
    boundary, body = uuid.uuid4().hex, ""
    for name, value in fields:
        file = '; filename="a.txt"' if name == "file" else ""
        body += f'--{boundary}\r\nContent-Disposition: form-data; name="{name}"{file}\r\n'
        body += f"\r\n{value}\r\n"
    body += f"--{boundary}--\r\n"
    return {"body": body.encode(), "media_type": f"multipart/form-data; boundary={boundary}"}


@pytest.fixture(params=[urlencoded, multipart])
def encode(request):
    return request.param


@pytest.fixture
def shop(start, kind):
    service = start(kind, key_format="uuidv7")
    service.handle(lambda context: context.write(f"order {service.runs}"))
    return service


@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_double_click_has_one_effect(shop, encode, method):
    fields = [("sku", "A-1"), (FIELD, new_key())]
    responses = [shop.post(False, method=method, **encode(fields)) for _ in range(2)]
    assert [response.is_replay for response in responses] == [False, True]
    assert effects() == ["order 1"]


def test_equal_fields_are_one_key(shop, encode):
    fields = [(FIELD, new_key())] * 2
    assert [shop.post(False, **encode(fields)).status for _ in range(2)] == [201, 201]
    assert effects() == ["order 1"]


def test_different_fields_of_an_upload_are_refused(shop):
    fields = [(FIELD, new_key()), (FIELD, new_key())]
    assert (shop.post(False, **multipart(fields)).status, shop.runs) == (400, 0)


def test_changed_form_gets_a_page(shop):
    key = new_key()
    _, changed = (shop.post(False, **urlencoded([(FIELD, key), ("sku", sku)])) for sku in "ab")
    assert changed.status == 422 and "You have already sent this form" in changed.text


def test_field_behind_a_large_file_gets_a_warning(start, caplog):
    service = start("fastapi")

    @service.app.post(service.path + "/a")
    def endpoint(file: UploadFile):
        return len(file.file.read())

    response = service.post(False, **multipart([("file", LARGE), (FIELD, new_key())]))
    assert response.text == str(len(LARGE))
    assert "before the files" in caplog.text


@pytest.mark.parametrize("kind", ["django"])
def test_field_of_an_upload_that_is_left_to_the_view_gets_a_warning(service, keyed, caplog):
    def handler(context):
        assert context.request.FILES["file"].size == len(LARGE)

    service.add_route(handler, csrf_exempt)
    assert service.post(keyed, **multipart([(FIELD, new_key()), ("file", LARGE)])).status == 201
    assert f"{FIELD} has no effect" in caplog.text


@pytest.mark.parametrize(
    "kind, method",
    [("fastapi", "POST"), ("fastapi-async", "PUT"), ("django", "PUT"), ("django", "PATCH")],
)
class TestOwnFieldOfTheSameName:
    @pytest.mark.parametrize(
        "value", ["order-17", "9f1c0e52-3b7a-4c1d-8e2f-5a6b7c8d9e0f"], ids=["text", "UUIDv4"]
    )
    def test_is_no_key(self, shop, encode, method, value, caplog):
        responses = [shop.post(False, method=method, **encode([(FIELD, value)])) for _ in range(2)]
        assert [response.status for response in responses] == [201, 201]
        assert effects() == ["order 1", "order 2"]
        assert caplog.text.count("is not a valid key") == 1

    def test_leaves_the_request_to_the_header(self, shop, method):
        key, form = new_key(), urlencoded([(FIELD, "order-17")])
        responses = [shop.post(key, method=method, **form) for _ in range(2)]
        assert [response.is_replay for response in responses] == [False, True]
        assert shop.post("no key", method=method, **form).status == 400

    def test_is_not_enough_where_a_key_is_required(self, start, kind, method):
        service = start(kind, key_format="uuidv7", routes={"/**": {"key_required": True}})
        service.handle(lambda context: None)
        assert service.post(False, method=method, **urlencoded([(FIELD, "order-17")])).status == 400


@pytest.mark.parametrize("kind", ["django", "flask"])
def test_invalid_hidden_field_of_a_post_is_refused(shop):
    assert shop.post(False, **urlencoded([(FIELD, "order-17")])).status == 400


@pytest.mark.parametrize("kind", ["fastapi"])
def test_endpoint_can_declare_a_field_of_the_same_name(service):
    @service.app.post(service.path + "/a")
    def endpoint(idempotency_key: str = Form()):
        return idempotency_key

    own, hidden = urlencoded([(FIELD, "order-17")]), urlencoded([(FIELD, new_key())])
    assert service.post(False, **own).text == '"order-17"'
    assert [service.post(False, **hidden).is_replay for _ in range(2)] == [False, True]


def test_script_with_the_header_spends_its_key(service):
    service.handle(lambda context: context.write("order"))
    key, fetch = new_key(), {"Sec-Fetch-Mode": "cors"}
    assert [service.post(key, body, headers=fetch).status for body in (b"1", b"2")] == [201, 422]
