"""Forms that a script sends with their hidden field: previews, autosaves, Turbo and htmx."""
import json
import pathlib
from urllib.parse import urlencode

import pytest
from database import effects, new_key
from services import Response
from starlette.datastructures import Headers

from pg_idempotency import forms

VECTORS = pathlib.Path(__file__).resolve().parents[3] / "tests/vectors/scripts.json"
BROWSER = {"Sec-Fetch-Mode": "navigate"}
FETCH = {"Sec-Fetch-Mode": "cors"}
TURBO = {"X-Turbo-Request-Id": "1", "Accept": "text/vnd.turbo-stream.html, text/html"}
HTMX = {"HX-Request": "true"}
SAVED = Response(200, text='{"saved": true}')
REDIRECT = Response(303, {"Location": "/articles"}, "")


@pytest.fixture
def editor(service):
    """Returns a function that sends its form. The handler writes the text, if there is one."""
    key, plans = new_key(), []

    @service.handle
    def handler(context):
        text, response = plans[-1]
        if text:
            context.write(f"{service.runs} {text}")
        return response

    def send(headers, text, response, name="edit"):
        plans.append((text, response))
        body = urlencode({forms.FIELD: key, "text": text}).encode()
        return service.post(False, body, "application/x-www-form-urlencoded", name, headers)

    return send


def test_vectors():
    for vector in json.loads(VECTORS.read_text())["requests"]:
        assert forms.is_by_script(Headers(vector["headers"])) == vector["by_script"], vector["name"]


def test_preview_and_autosaves_leave_the_key_to_the_final_submit(editor):
    responses = [
        editor(FETCH, "", SAVED, name="preview"),
        editor(FETCH, "draft", SAVED),
        editor(FETCH, "better", SAVED),
        editor(BROWSER, "final", REDIRECT),
    ]
    assert [response.status for response in responses] == [200, 200, 200, 303]
    assert editor(BROWSER, "final", REDIRECT).is_replay
    assert editor(FETCH, "late", SAVED).status == 422
    assert effects() == ["2 draft", "3 better", "4 final"]


@pytest.mark.parametrize(
    "headers, response", [(TURBO, REDIRECT), (HTMX, SAVED)], ids=["Turbo", "htmx"]
)
def test_double_click_has_one_effect(editor, headers, response):
    assert [editor(headers, "order", response).is_replay for _ in range(2)] == [False, True]
    assert effects() == ["1 order"]


def test_success_for_a_browser_spends_the_key(editor):
    assert [editor(BROWSER, text, SAVED).status for text in ("first", "other")] == [200, 422]


def test_script_with_the_header_spends_its_key(service):
    service.handle(lambda context: context.write("order"))
    key = new_key()
    assert [service.post(key, body, headers=FETCH).status for body in (b"1", b"2")] == [201, 422]
