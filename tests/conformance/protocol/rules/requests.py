"""Which requests are the same: JSON, queries, forms with their hidden key, and uploads."""

import hashlib

from client import Response
from peer import Peer, as_stored, hash_of, secret_of_service
from proxy import FORBID, FORBIDDEN
from rules import rule, rule_for_both
from script import HTML, ORDER, notice, script, sql, write
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

FORM = "application/x-www-form-urlencoded"
IGNORING = ("/ignore", "/own_ignore")


def post_form(t: Trial, fields: str, handler: str = ORDER, key: str | None = None) -> Response:
    return t.post(handler, body=fields.encode(), content_type=FORM, key=key)


def upload(boundary: str, content: bytes, field: str = "title=a") -> tuple[str, bytes]:
    """Returns the Content-Type and the body of a request with one field and one file."""
    name, value = field.split("=")
    start = f"--{boundary}\r\nContent-Disposition: form-data; name="
    head = f'{start}"{name}"\r\n\r\n{value}\r\n{start}"file"; filename="a.png"\r\n'
    head += "Content-Type: image/png\r\n\r\n"
    body = head.encode() + content + f"\r\n--{boundary}--\r\n".encode()
    return f"multipart/form-data; boundary={boundary}", body


def post_upload(
    t: Trial, boundary: str, content: bytes, field: str = "title=a", key: str | None = None
) -> Response:
    content_type, body = upload(boundary, content, field)
    return t.post(body=body, content_type=content_type, key=key)


def expect_reuse(response: Response) -> None:
    expect_problem(response, 422, "idempotency_key_reuse")


def expect_fingerprint(t: Trial, route: str, covered_body: str, query: bytes = b"") -> None:
    digest = hash_of(t, route, covered_body)
    if query:
        digest = hashlib.sha256(digest + query).digest()
    fingerprint = as_stored(secret_of_service(t), t.user, digest)
    expect(t.stored("encode(request_sha256, 'hex')"), fingerprint.hex(), "stored fingerprint")


@rule_for_both()
def json_has_the_documented_fingerprint(t: Trial, route: str) -> None:
    t.post(ORDER, route, body=b'{"sku": "A", "quantity": 1.0}')
    expect_fingerprint(t, route, '{"quantity":1,"sku":"A"}')


@rule_for_both("queries")
def query_has_the_documented_fingerprint(t: Trial, route: str) -> None:
    t.post(ORDER, f"{route}?b=%20&a=1")
    expect_fingerprint(t, route, "{}", b"b=%20&a=1")


@rule("ignored_fields")
def ignored_field_has_the_documented_fingerprint(t: Trial) -> None:
    t.post(ORDER, "/ignore", body=b'{"sku": "A", "sent_at": 1}')
    expect_fingerprint(t, "/ignore", '{"sku":"A"}')


@rule()
def form_has_the_documented_fingerprint(t: Trial) -> None:
    post_form(t, "title=A+1&_csrf=x&sku=B")
    expect_fingerprint(t, "/plain", "field 6:sku[0] 1:B\nfield 8:title[0] 3:A 1\n")


@rule("uploads")
def upload_has_the_documented_fingerprint(t: Trial) -> None:
    post_upload(t, "first", b"\xff")
    file = "file 7:file[0] 5:a.png 64:" + hashlib.sha256(b"\xff").hexdigest()
    expect_fingerprint(t, "/plain", f"field 8:title[0] 1:a\n{file}\n")


@rule()
def other_body_gets_422(t: Trial) -> None:
    t.post(body=b'{"sku": "A"}')
    expect_reuse(t.post(body=b'{"sku": "B"}'))
    t.expect_effects("order")


@rule()
def spelling_of_json_does_not_count(t: Trial) -> None:
    first = t.post(body=b'{"sku": "A", "quantity": 1}')
    expect_replay(t.post(body=b'{"quantity":1.0,"sku":"\\u0041"}'), first)


@rule_for_both()
def other_long_number_gets_422(t: Trial, route: str) -> None:
    first = t.post(ORDER, route, body=b'{"to": 1790000000000000001}')
    expect_replay(t.post(ORDER, route, body=b'{"to":1.790000000000000001e18}'), first)
    expect_reuse(t.post(ORDER, route, body=b'{"to": 1790000000000000002}'))
    expect_reuse(t.post(ORDER, route, body=b'{"to": 1790000000000000000}'))
    t.expect_effects("order")


@rule_for_both()
def key_with_a_round_number_refuses_a_long_one(t: Trial, route: str) -> None:
    t.post(ORDER, route, body=b'{"to": 1790000000000000000}')
    expect_reuse(t.post(ORDER, route, body=b'{"to": 1790000000000000001}'))


@rule_for_both()
def key_of_format_5_with_a_long_number_is_replayed(t: Trial, route: str) -> None:
    Peer(t, route, None, '{"to":1790000000000000000}').respond(b"[7]")
    replay = t.post(ORDER, route, body=b'{"to": 1790000000000000001}')
    expect((replay.is_replay, replay.body), (True, b"[7]"), "replay")
    expect_reuse(t.post(ORDER, route, body=b'{"to": 1790000000000001001}'))
    t.expect_effects()


@rule_for_both()
def plain_key_with_a_wide_number_is_replayed(t: Trial, route: str) -> None:
    body = '{"to":1790000000000000000}'
    Peer(t, route, None, body, has_wide_number=True).respond(b"[7]")
    replay = t.post(ORDER, route, body=body.encode())
    expect((replay.is_replay, replay.body), (True, b"[7]"), "replay")
    t.expect_effects()


@rule("queries")
def other_query_gets_422(t: Trial) -> None:
    first = t.post(ORDER, "/plain?notify=1")
    expect_replay(t.post(ORDER, "/plain?notify=1"), first)
    expect_reuse(t.post(ORDER, "/plain?notify=0"))


@rule("ignored_fields")
def ignored_field_does_not_count(t: Trial) -> None:
    first = t.post(ORDER, "/ignore", body=b'{"sku": "A", "sent_at": 1}')
    expect_replay(t.post(ORDER, "/ignore", body=b'{"sku": "A", "sent_at": 2}'), first)
    expect_reuse(t.post(ORDER, "/ignore", body=b'{"sku": "B", "sent_at": 1}'))


@rule_for_both("added_ignored_fields", "proxy", routes=IGNORING)
def hash_of_ignored_fields_stays_out_of_the_database(t: Trial, route: str) -> None:
    t.expect_proxy(route)
    body = f'{{"sent_at":"{t.key}","sku":"A"}}'
    forbid = notice(FORBID + hash_of(t, route, body).hex().encode())
    expect_fresh(t.post(script(sql(forbid)), route, key=new_key()))
    first = t.post(ORDER, route, body=body.encode())
    expect_fresh(first)
    expect_replay(t.post(ORDER, route, body=body.encode()), first)


@rule_for_both("added_ignored_fields", routes=IGNORING)
def key_from_before_the_ignored_fields_is_replayed(t: Trial, route: str) -> None:
    body = '{"sent_at":1,"sku":"A"}'
    for secret in secret_of_service(t), None:
        t.key = new_key()
        Peer(t, route, secret, body).respond(b"[7]")
        replay = t.post(ORDER, route, body=body.encode())
        expect((replay.is_replay, replay.body), (True, b"[7]"), "replay")
        expect_reuse(t.post(ORDER, route, body=b'{"sent_at":1,"sku":"B"}'))
    t.expect_effects()


@rule_for_both("added_ignored_fields", "form_keys", routes=IGNORING)
def draft_from_before_the_ignored_fields_is_replayed(t: Trial, route: str) -> None:
    for secret in secret_of_service(t), None:
        t.key = new_key()
        peer = Peer(t, route, secret, "field 10:sent_at[0] 1:1\n")
        peer.respond(b"[7]", form_keys=[t.key], by_script=True)
        form = f"idempotency_key={t.key}&sent_at=1".encode()
        by_script = [("Sec-Fetch-Mode", "cors")]
        replay = t.post(ORDER, route, body=form, content_type=FORM, key="", headers=by_script)
        expect((replay.is_replay, replay.body), (True, b"[7]"), "replay")
    t.expect_effects()


@rule("proxy")
def request_body_stays_out_of_the_database(t: Trial) -> None:
    t.expect_proxy()
    expect_fresh(t.post(body=b'{"card": "%s"}' % FORBIDDEN))


@rule_for_both()
def other_form_gets_422(t: Trial, route: str) -> None:
    first = t.post(ORDER, route, body=b"sku=A", content_type=FORM)
    expect_replay(t.post(ORDER, route, body=b"sku=A", content_type=FORM), first)
    expect_reuse(t.post(ORDER, route, body=b"sku=B", content_type=FORM))


@rule("uploads")
def boundary_of_an_upload_does_not_count(t: Trial) -> None:
    first = post_upload(t, "first", bytes(range(256)))
    expect_replay(post_upload(t, "second", bytes(range(256))), first)


@rule("uploads")
def other_file_gets_422(t: Trial) -> None:
    expect_fresh(post_upload(t, "first", b"\xff"))
    expect_reuse(post_upload(t, "first", b"\xfe"))


@rule("form_keys")
def hidden_field_is_a_key(t: Trial) -> None:
    first = post_form(t, f"idempotency_key={t.key}", key="")
    expect_replay(post_form(t, f"idempotency_key={t.key}", key=""), first)


@rule("form_keys", "uploads")
def hidden_field_of_an_upload_is_a_key(t: Trial) -> None:
    first = post_upload(t, "first", b"A", f"idempotency_key={t.key}", key="")
    expect_replay(post_upload(t, "second", b"A", f"idempotency_key={t.key}", key=""), first)


@rule("form_keys")
def autosave_does_not_spend_the_key_of_its_form(t: Trial) -> None:
    def send(text: str, mode: str) -> Response:
        return t.post(
            body=f"idempotency_key={t.key}&text={text}".encode(),
            content_type=FORM,
            key="",
            headers=[("Sec-Fetch-Mode", mode)],
        )

    expect_fresh(send("a", "cors"))
    autosave = send("ab", "cors")
    expect_fresh(autosave)
    expect_replay(send("ab", "cors"), autosave)
    expect_fresh(send("abc", "navigate"))
    expect(send("abcd", "navigate").status, 422, "status after the final submit")


@rule("form_keys")
def hidden_field_counts_more_than_the_header(t: Trial) -> None:
    post_form(t, f"idempotency_key={t.key}", key=new_key())
    expect(t.stored("true"), True, "the key of the field is stored")


@rule("form_keys")
def empty_hidden_field_leaves_the_header(t: Trial) -> None:
    post_form(t, "idempotency_key=")
    expect(t.stored("true"), True, "the key of the header is stored")


@rule("form_keys")
def different_hidden_fields_get_400(t: Trial) -> None:
    response = post_form(t, f"idempotency_key={t.key}&idempotency_key={new_key()}", key="")
    expect_problem(response, 400, "validation_failed")


@rule("form_keys")
def hidden_field_with_nul_gets_400(t: Trial) -> None:
    response = post_form(t, f"idempotency_key={t.key}%00", key="")
    expect_problem(response, 400, "validation_failed")


@rule("form_keys")
def refused_form_can_be_corrected(t: Trial) -> None:
    refusal = script(write("draft"), status=422, headers=HTML, body=b"<p>Which one?")
    response = post_form(t, f"idempotency_key={t.key}&sku=", refusal, key="")
    expect((response.status, response.body), (422, b"<p>Which one?"), "refusal")
    expect_fresh(post_form(t, f"idempotency_key={t.key}&sku=A", key=""))
    t.expect_effects("order")
