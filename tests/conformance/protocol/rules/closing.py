"""idempotency_close: each value of next, the members of response, and one-time secrets."""

import base64
import hashlib
import json

from client import Response
from proxy import FORBIDDEN
from rules import rule
from script import ALWAYS, COUNT, HTML, JSON, ORDER, RANDOM
from script import action, failure, in_attempts, script, write
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

THANKS = [("Location", "/thanks")]
SECRET = b'{"token": "%s"}' % FORBIDDEN


def post_twice(t: Trial, handler: str, status: int, route: str = "/plain") -> list[Response]:
    """Returns the first response and its replay."""
    first = t.post(handler, route)
    expect_fresh(first, status)
    replay = t.post(ORDER, route)
    expect_replay(replay, first)
    return [first, replay]


@rule()
def first_response_has_the_bytes_of_the_replay(t: Trial) -> None:
    first, _ = post_twice(t, script(write(), body=b'{"total":1,   "a":2}'), 201)
    expect(first.json(), {"total": 1, "a": 2}, "body")


@rule()
def headers_are_replayed(t: Trial) -> None:
    headers = JSON + [("ETag", '"7"'), ("Link", "</a>"), ("Link", "</b>")]
    for response in post_twice(t, script(write(), headers=headers), 201):
        expect((response.header("ETag"), response.header("Link")), ('"7"', "</a>, </b>"), "headers")


@rule()
def json_with_a_digest_keeps_its_bytes(t: Trial) -> None:
    body = b'{ "b":1.0, "a" : [ ] }'
    digest = f"sha-256=:{base64.b64encode(hashlib.sha256(body).digest()).decode()}:"
    handler = script(write(), headers=JSON + [("Content-Digest", digest)], body=body)
    for response in post_twice(t, handler, 201):
        expect((response.header("Content-Digest"), response.body), (digest, body), "digest, body")


@rule()
def json_of_another_media_type_keeps_its_bytes(t: Trial) -> None:
    media_type, body = "application/vnd.api+json", b'{"data":{"type":"orders","id":"7"}}'
    handler = script(write(), headers=[("Content-Type", media_type)], body=body)
    for response in post_twice(t, handler, 201):
        sent_type = (response.header("Content-Type") or "").split(";")[0]
        expect((sent_type, response.body), (media_type, body), "media type, body")


@rule()
def location_without_a_body_is_replayed(t: Trial) -> None:
    for response in post_twice(t, script(write(), headers=THANKS, body=b""), 201):
        expect((response.header("Location"), response.body), ("/thanks", b""), "Location, body")


@rule()
def only_the_first_response_has_cookies(t: Trial) -> None:
    headers = JSON + [("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")]
    first, replay = post_twice(t, script(write(), headers=headers), 201)
    cookies = [value.split(";")[0] for name, value in first.headers if name.lower() == "set-cookie"]
    expect(sorted(cookies), ["a=1", "b=2"], "cookies")
    expect(replay.header("Set-Cookie"), None, "cookies of the replay")


@rule()
def binary_body_is_replayed(t: Trial) -> None:
    image = bytes(range(256))
    handler = script(write(), headers=[("Content-Type", "image/png")], body=image)
    for response in post_twice(t, handler, 201):
        expect((response.header("Content-Type"), response.body), ("image/png", image), "image")


@rule()
def response_without_a_body_is_replayed(t: Trial) -> None:
    post_twice(t, script(write(), status=204, headers=[], body=b""), 204)
    t.expect_effects("order")


@rule()
def page_after_a_write_is_replayed(t: Trial) -> None:
    page = "<p>Gr\u00fc\u00dfe".encode()
    first, _ = post_twice(t, script(write(), status=200, headers=HTML, body=page), 200)
    expect(first.body, page, "body")


@rule()
def page_without_an_effect_lets_a_corrected_request_run(t: Trial) -> None:
    expect_fresh(t.post(script(RANDOM, status=200, headers=HTML, body=b"<p>Try again")), 200)
    expect_fresh(t.post(body=b'{"corrected": true}'))


@rule()
def redirect_keeps_its_write(t: Trial) -> None:
    for response in post_twice(t, script(write(), status=303, headers=THANKS, body=b""), 303):
        expect(response.header("Location"), "/thanks", "Location")
    t.expect_effects("order")


@rule()
def other_redirect_after_a_write_gets_500(t: Trial) -> None:
    expect_fresh(t.post(script(write(), status=307, headers=THANKS, body=b"")), 500)
    t.expect_nothing_committed()


@rule()
def other_redirect_without_a_write_is_sent(t: Trial) -> None:
    for status in 307, 308:
        expect_fresh(t.post(script(RANDOM, status=status, headers=THANKS, body=b"")), status)
    t.expect_nothing_committed()


@rule()
def final_error_is_stored_without_its_write(t: Trial) -> None:
    for status in 400, 403, 404, 409, 410, 412, 413, 415, 422:
        t.key = new_key()
        post_twice(t, script(write(), RANDOM, status=status), status)
    t.expect_effects()


@rule()
def temporary_error_is_sent_and_not_stored(t: Trial) -> None:
    headers = JSON + [("Retry-After", "7")]
    for status in 401, 428, 429, 500, 503:
        response = t.post(script(write(), status=status, headers=headers, body=b"[ 1 ]"))
        sent = (response.status, response.header("Retry-After"), response.body)
        expect(sent, (status, "7", b"[ 1 ]"), "response")
    t.expect_nothing_committed()


@rule("catch")
def caught_error_can_become_a_final_error(t: Trial) -> None:
    post_twice(t, script(COUNT, write(), action("catch", failure("23505")), status=409), 409)
    t.expect_effects()
    t.expect_attempts(1)


@rule("catch")
def success_after_a_caught_error_never_lacks_its_write(t: Trial) -> None:
    response = t.post(script(write(), action("catch", failure("23505"))))
    if response.status == 201:  # the library had a savepoint for the statement
        t.expect_effects("order")
    else:
        expect_fresh(response, 500)
        t.expect_nothing_committed()


@rule("catch", "second_attempt")
def conflict_behind_an_error_response_runs_again(t: Trial) -> None:
    post_twice(t, script(action("catch", in_attempts(1, failure("40P01"))), status=409), 409)
    t.expect_attempts(2)


@rule("catch")
def error_response_after_a_timeout_is_not_stored(t: Trial) -> None:
    expect_fresh(t.post(script(write(), action("catch", failure("57014")), status=409)), 409)
    t.expect_nothing_committed()


@rule("catch", "second_attempt")
def again_counts_as_an_attempt(t: Trial) -> None:
    handler = script(action("catch", in_attempts(ALWAYS, failure("40001"))), status=409)
    expect_fresh(t.post(handler), 503)
    t.expect_attempts(4)
    t.expect_nothing_committed()


@rule("location")
def location_is_made_from_the_id_in_the_body(t: Trial) -> None:
    order = new_key()
    handler = script(write(), body=json.dumps({"id": order}).encode())
    for response in post_twice(t, handler, 201, "/location"):
        expect(response.header("Location"), f"/orders/{order}", "Location")


@rule("secrets")
def secret_is_shown_once(t: Trial) -> None:
    first = t.post(script(write(), body=b'{"token": "T"}'), "/secret")
    expect((first.status, first.json()), (201, {"token": "T"}), "first response")
    retry = t.post(ORDER, "/secret")
    expect_problem(retry, 409, "conflict")
    expect(retry.json()["reason"], "one_time_secret", "reason")
    t.expect_effects("order")


@rule("secrets", "proxy")
def secret_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy()
    headers = JSON + [("Token", FORBIDDEN.decode())]
    response = t.post(script(write(), headers=headers, body=SECRET), "/secret")
    sent = (response.status, response.header("Token"), response.body)
    expect(sent, (201, FORBIDDEN.decode(), SECRET), "response")


@rule("secrets", "proxy")
def secret_of_an_error_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy()
    response = t.post(script(write(), status=422, body=SECRET), "/secret")
    expect((response.status, response.body), (422, SECRET), "response")
    t.expect_nothing_committed()


@rule("secrets", "proxy")
def secret_of_a_redirect_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy()
    location = f"/welcome/{FORBIDDEN.decode()}"
    handler = script(write(), status=303, headers=[("Location", location)], body=b"")
    response = t.post(handler, "/secret")
    expect((response.status, response.header("Location")), (303, location), "response")
    t.expect_effects("order")
