"""A browser sends no key, so the header of the proxy must not make a form look protected."""

import pytest
from tool import verdicts_of, warnings_of

KEY = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0{:02}"
FORM = {"sku": "a"}
UPLOAD = {"image": ("a.png", b"bytes")}
NAVIGATION = {"Sec-Fetch-Mode": "navigate"}

WITHOUT_FIELD = {
    "navigation": ("/orders", {"data": FORM, "headers": NAVIGATION}),
    "plain HTTP": ("/orders", {"data": FORM, "headers": {"Accept": "text/html,*/*;q=0.8"}}),
    "upload": ("/form/redirect", {"files": UPLOAD}),
    "redirect": ("/form/redirect", {"data": FORM}),
    "page": ("/form/page", {"data": FORM}),
    "empty field": ("/form/redirect", {"data": {"idempotency_key": ""}}),
    "header of one browser": (
        "/orders",
        {"data": FORM, "headers": {**NAVIGATION, "Idempotency-Key": '"4711"'}},
    ),
}


@pytest.mark.parametrize("path, options", WITHOUT_FIELD.values(), ids=WITHOUT_FIELD)
def test_form_without_the_field_is_a_fault(start, path, options):
    proxy = start("--json")
    proxy.post(path, **options)
    report = proxy.report()
    assert verdicts_of(report) == [(f"POST {path}", "no form key", ["public.orders"])]
    assert not report["passed"] and "hidden field" in report["routes"][0]["remedy"]


@pytest.mark.parametrize("number, files", [(2, None), (3, UPLOAD)])
def test_form_with_the_field_is_protected_by_it_alone(start, app, number, files):
    proxy = start("--json")
    proxy.post(
        "/form/redirect",
        data={"idempotency_key": KEY.format(number)},
        files=files,
        headers=NAVIGATION,
    )
    report = proxy.report()
    assert (verdicts_of(report), warnings_of(report)) == (
        [("POST /form/redirect", "protected", [])],
        [],
    )
    assert ["Idempotency-Key" in headers for headers in app.seen] == [False, False]


def test_form_whose_field_is_not_read_has_run_twice(start):
    proxy = start("--json")
    proxy.post("/guest/form", data={"idempotency_key": KEY.format(4)})
    assert proxy.verdicts() == [("POST /guest/form", "ran twice", ["public.orders"])]


def test_form_that_a_script_sends_with_the_header_is_protected(start):
    proxy = start("--json")
    proxy.post("/form/page", data=FORM, headers={"Idempotency-Key": KEY.format(5)})
    report = proxy.report()
    assert (report["passed"], warnings_of(report)) == (True, [])


def test_upload_to_an_api_passes_with_a_warning(start):
    proxy = start("--json")
    proxy.post("/orders", files=UPLOAD)
    report = proxy.report()
    assert (report["passed"], warnings_of(report)) == (
        True,
        [("POST /orders", "key added to a form", [])],
    )


def test_form_that_writes_nothing_needs_no_field(start):
    proxy = start("--json")
    proxy.post("/search", data=FORM, headers=NAVIGATION)
    assert proxy.verdicts() == [("POST /search", "wrote nothing", [])]
