"""With either guarantee: a client that goes away, and the headers of a response."""

import http.client
import json

from client import Call
from rules import rule_for_both
from rules.requests import FORM, upload
from script import GATE, JSON, ORDER, script, write
from trial import Failure, Trial, expect, expect_fresh, expect_replay, new_key

TEXT = b"a" * 4000  # cpp-httplib refuses a form above 8 KB
UPLOAD_TYPE, UPLOAD = upload("first", TEXT)


def add_broken_body(kind: str, content_type: str, body: bytes, *needs: str) -> None:
    @rule_for_both(*needs, name=f"{kind}_that_breaks_off_spends_nothing")
    def test(t: Trial, route: str) -> None:
        t.start(ORDER, route, body=body, content_type=content_type, is_whole=False).break_off()
        expect_fresh(t.post(ORDER, route, body=body, content_type=content_type))
        t.expect_effects("order")


add_broken_body("json", "application/json", b'{"text": "%s"}' % TEXT)
add_broken_body("form", FORM, b"text=" + TEXT)
add_broken_body("upload", UPLOAD_TYPE, UPLOAD, "uploads")


@rule_for_both("uploads")
def stalled_upload_does_not_block_its_retry(t: Trial, route: str) -> None:
    t.start(ORDER, route, body=UPLOAD, content_type=UPLOAD_TYPE, is_whole=False)
    # Meanwhile the service can begin to read the upload.
    expect_fresh(t.post(script(), route, key=new_key()))
    expect_fresh(t.post(ORDER, route, body=UPLOAD, content_type=UPLOAD_TYPE))
    t.expect_effects("order")


@rule_for_both()
def handler_runs_to_its_end_after_a_hang_up(t: Trial, route: str) -> None:
    for hang_up in Call.close, Call.reset:
        key = new_key()
        with t.closed_gate():
            call = t.start(script(write("before"), GATE, write("after")), route, key=key)
            t.wait_at_gate()
            hang_up(call)
            # Meanwhile the service can notice that its client is gone.
            expect_fresh(t.post(script(), route, key=new_key()))
        retry = t.start(ORDER, route, key=key).final_response()
        expect((retry.status, retry.is_replay), (201, True), f"status, replay of {retry}")
        expect(t.take_effects(), ["after", "before"], f"effects after a {hang_up.__name__}")


@rule_for_both("untyped_bodies", "optional_key")
def body_without_a_type_keeps_its_bytes(t: Trial, route: str) -> None:
    """Some of these bodies happen to be JSON. A framework may have a type of its own for them."""
    for body in b"4821e07", b'{ "b":1, "a":2 }', b"OK":
        handler, key = script(write(), headers=[], body=body), new_key()
        plain, first, replay = (t.post(handler, route, key=one) for one in ("", key, key))
        expect_fresh(first)
        expect_replay(replay, first)
        expect(first.body, body, "body")
        for response in first, replay:
            expect(response.header("Content-Type"), plain.header("Content-Type"), "Content-Type")


@rule_for_both()
def json_that_jsonb_refuses_is_replayed(t: Trial, route: str) -> None:
    """jsonb refuses the escaped name only in a database whose encoding lacks that letter."""
    for value in rb'"\u0000"', rb'"\ud800"', rb'"\uDC00"', b"1e999999", rb'"Zo\u00eb"':
        body, key = b'{"value":%s}' % value, new_key()
        first = t.post(script(write(), body=body), route, key=key)
        expect_fresh(first)
        expect(first.json(), json.loads(body), "body")
        expect_replay(t.post(ORDER, route, key=key), first)
        expect(t.take_effects(), ["order"], f"effects with {body!r}")


@rule_for_both()
def text_beyond_ascii_is_accepted_in_a_request_and_a_header(t: Trial, route: str) -> None:
    """The header has U+2028 in UTF-8, which some JSON encoders always escape."""
    handler = script(write(), headers=JSON + [("Title", "a\xe2\x80\xa8b")])
    body = rb'{"name": "Zo\u00eb"}'
    first = t.post(handler, route, body=body)
    expect_fresh(first)
    replay = t.post(ORDER, route, body=body)
    expect_replay(replay, first)
    plain = t.post(handler, route, key="")
    expect(replay.header("Title"), plain.header("Title"), "Title of the replay")


@rule_for_both("transfer_encoding")
def chunked_response_has_no_length_too(t: Trial, route: str) -> None:
    """A strict client refuses a response with both headers, although its write has committed."""
    headers = [("Content-Type", "text/plain"), ("Transfer-Encoding", "chunked")]
    handler = script(write(), headers=headers, body=b"ordered")
    for is_replay in False, True:
        try:
            response = t.post(handler, route)
        except http.client.IncompleteRead:
            raise Failure("the response says that it is chunked, and is not") from None
        expect((response.is_replay, response.body), (is_replay, b"ordered"), "replay, body")
        if response.header("Transfer-Encoding"):
            expect(response.header("Content-Length"), None, "Content-Length of a chunked response")


@rule_for_both()
def content_length_of_the_handler_cuts_nothing(t: Trial, route: str) -> None:
    """The server can send JSON in its own spelling, which is longer or shorter."""
    for body in (b'{"id":1,"item":"tea"}', b'{ "id" : 1 , "item" : "tea" }'):
        key = new_key()
        handler = script(write(), headers=JSON + [("Content-Length", str(len(body)))], body=body)
        first = t.post(handler, route, key=key)
        expect_fresh(first)
        expect(first.json(), {"id": 1, "item": "tea"}, "body")
        expect_replay(t.post(ORDER, route, key=key), first)


@rule_for_both("optional_key")
def latin_1_in_a_header_arrives_as_without_a_key(t: Trial, route: str) -> None:
    """The bytes of the file name are valid UTF-8, so a library must not confuse the two."""
    headers = [("Location", "/caf\xe9"), ("Content-Disposition", 'inline; filename="caf\xc3\xa9"')]
    handler = script(write(), headers=JSON + headers)
    plain = t.post(handler, route, key="")
    first = t.post(handler, route)
    expect_fresh(first)
    replay = t.post(ORDER, route)
    expect_replay(replay, first)
    for name, _ in headers:
        expect(first.header(name), plain.header(name), name)
        expect(replay.header(name), plain.header(name), f"{name} of the replay")
