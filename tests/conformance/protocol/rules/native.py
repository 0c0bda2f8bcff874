"""Handlers that use the ORM and the responses of their framework, which a script cannot do.

A service with the feature native has the route /native/KIND, whose handler is written in the usual
way of its framework, with the default options of the library. That handler inserts order into
conformance.effects, runs the header Statement in the same transaction if there is one, and responds
with 201 and {"name": "order"}. It takes GET, POST, PUT and DELETE. The route /native/own/KIND does
the same with own commits.

A middleware before the library copies Correlation-Id to the response, and Token too, once the
handler has responded. If the framework makes the response before the handler runs (the feature
response_object), that middleware also gives it the Content-Type in the header Response-Type. These
kinds do something else:

- text, html, redirect, empty, file, stream: sends the response that its rule below expects.
- missing: ends with the framework's 404.
- refused: throws an exception, which the application turns into a 409.
- declined: does the same with a plain object. This is the feature thrown_values.
- known: responds with known at once, and inserts its row only if the framework then says that it
  has not responded. A library that holds the response back must not make the framework say so. This
  needs response_object.
- transactions: rolls one transaction back, commits kept, and commits parallel in three transactions
  at once.
- errors: also ignores statements that fail, catches a duplicate in conformance.customers, and
  inserts the name that it finds there.
- job: also calls conformance.job() after the commit.
- upload: inserts the content of the uploaded file.
"""

import itertools
from collections.abc import Callable
from typing import Any

from client import Call, Response
from proxy import LOSE_REPLY
from rules import RouteTest, rule
from rules.requests import expect_reuse, upload
from rules.sealing import stored_contents
from script import ALWAYS, KILL_AT_COMMIT, KILL_SESSION, WAIT_AT_GATE, failure, in_attempts, notice
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

NO_KEY = ""


def send(t: Trial, kind: str, statement: str = "", **request: Any) -> Response:
    if statement:
        request["headers"] = [("Statement", statement)]
    return t.post("", f"/native/{kind}", **request)


def native_rule_for_both(*needs: str, name: str | None = None) -> Callable[[RouteTest], None]:
    """Adds a test for each mode. It gets what it has to put before a kind: nothing, or "own/"."""

    def add(test: RouteTest) -> None:
        plain_name = name or test.__name__
        rule("native", *needs, name=plain_name)(lambda t: test(t, ""))
        rule("native", "own_commits", *needs, name=f"own_{plain_name}")(lambda t: test(t, "own/"))

    return add


def add_response(kind: str, status: int, headers: dict[str, str], body: str | None) -> None:
    """Frameworks add a charset, quotes or the host to these headers, and a text to a redirect."""

    @native_rule_for_both(name=f"native_{kind}_response_is_replayed")
    def test(t: Trial, mode: str) -> None:
        plain, first, replay = (send(t, mode + kind, key=key) for key in (NO_KEY, t.key, t.key))
        expect_fresh(plain, status)
        expect_fresh(first, status)
        expect_replay(replay, first)
        t.expect_effects("order", "order")
        for response in plain, first, replay:
            if kind == "json":
                expect(response.json(), {"name": "order"}, "body")
            elif body is not None:
                expect(response.body.decode(), body, "body")
            for name, start in headers.items():
                value = (response.header(name) or "").replace('"', "")
                expect(value.removeprefix(f"http://{t.address}")[: len(start)], start, name)


ATTACHMENT = {"Content-Type": "text/csv", "Content-Disposition": "attachment; filename=orders.csv"}
add_response("json", 201, {"Content-Type": "application/json"}, None)
add_response("text", 200, {"Content-Type": "text/plain"}, "OK")
add_response("html", 200, {"Content-Type": "text/html"}, "<h1>Thanks, Zo\xeb</h1>")
add_response("redirect", 303, {"Location": "/thanks"}, None)
add_response("empty", 200, {}, "")
add_response("file", 200, ATTACHMENT, "name\norder\n")
add_response("stream", 200, {"Content-Type": "text/plain"}, "".join(f"{n}\n" for n in range(100)))


@native_rule_for_both()
def native_file_or_stream_is_stored_after_a_hang_up(t: Trial, mode: str) -> None:
    """A framework stops sending these if it learns that the client is gone."""
    for kind, hang_up in itertools.product(["file", "stream"], [Call.close, Call.reset]):
        key, route = new_key(), f"/native/{mode}{kind}"
        with t.closed_gate():
            call = t.start("", route, key=key, headers=[("Statement", WAIT_AT_GATE)])
            t.wait_at_gate()
            hang_up(call)
            whole = send(t, mode + kind, key=new_key())  # meanwhile the service can notice that
        expect_replay(t.start("", route, key=key).final_response(), whole)
        expect(t.take_effects(), ["order"] * 2, f"effects of a {kind} after a {hang_up.__name__}")


@native_rule_for_both("response_object")
def native_handler_sees_that_it_has_responded(t: Trial, mode: str) -> None:
    for key in NO_KEY, t.key:
        response = send(t, f"{mode}known", key=key)
        expect((response.status, response.body), (200, b"known"), "status, body")
    expect_replay(send(t, f"{mode}known"), response)
    t.expect_effects()


@native_rule_for_both("response_object")
def native_type_of_an_earlier_middleware_stays(t: Trial, mode: str) -> None:
    media_type = "application/vnd.api+json"
    headers = [("Response-Type", f"{media_type}; charset=utf-8")]
    for key in NO_KEY, t.key, t.key:
        response = send(t, f"{mode}json", key=key, headers=headers)
        expect((response.header("Content-Type") or "").split(";")[0], media_type, "Content-Type")


@native_rule_for_both("thrown_values")
def native_thrown_value_reaches_the_error_handler(t: Trial, mode: str) -> None:
    for key in NO_KEY, t.key:
        response = send(t, f"{mode}declined", key=key)
        expect((response.status, response.json()), (409, {"code": "refused"}), "status, body")


@native_rule_for_both()
def native_header_that_earlier_middleware_adds_afterwards_is_not_stored(
    t: Trial, mode: str
) -> None:
    for token in "token of the first request", "token of the retry":
        response = send(t, f"{mode}json", headers=[("Token", token)])
        expect(response.header("Token"), token, "Token")
    expect(response.is_replay, True, "replay")
    expect("token" in dict(stored_contents(t, t.user).headers), False, "the header is stored")


@rule("native")
def native_404_undoes_the_write(t: Trial) -> None:
    statuses = [send(t, "missing", key=key).status for key in (t.key, t.key)]
    expect(statuses, [404, 404], "statuses")
    t.expect_effects()


@rule("native")
def native_error_of_an_exception_handler_is_replayed(t: Trial) -> None:
    first = send(t, "refused")
    expect_fresh(first, 409)
    expect(first.json(), {"code": "refused"}, "body")
    expect_replay(send(t, "refused"), first)
    t.expect_effects()


@rule("native")
def native_replay_has_the_header_of_an_earlier_middleware(t: Trial) -> None:
    for kind in "json", "refused":
        key = new_key()
        for value in "first", "retry":
            response = send(t, kind, key=key, headers=[("Correlation-Id", value)])
            expect(response.header("Correlation-Id"), value, "Correlation-Id")


def add_work(name: str, kind: str, *effects: str) -> None:
    @rule("native", name=name)
    def test(t: Trial) -> None:
        for key in t.key, NO_KEY:
            expect_fresh(send(t, kind, key=key))
            t.wait_until(lambda: len(t.effects()) >= len(effects), f"the effects {effects}")
            expect(t.take_effects(), sorted(effects), "committed effects")


add_work("native_transactions_commit_and_roll_back", "transactions", "kept", *["parallel"] * 3)
add_work("native_handler_goes_on_after_errors", "errors", "order", "found")
add_work("native_job_runs_after_the_commit", "job", "order", "job")


@rule("native")
def native_lasting_conflict_gets_503(t: Trial) -> None:
    for sqlstate in "40001", "40P01", "55P03":
        response = send(t, "json", in_attempts(ALWAYS, failure(sqlstate)))
        expect_problem(response, 503, "service_unavailable")
        t.expect_nothing_committed()


@rule("native", "proxy")
def native_lost_connection_has_one_effect(t: Trial) -> None:
    for accident, status in (KILL_SESSION, 503), (KILL_AT_COMMIT, 503), (notice(LOSE_REPLY), 201):
        t.key = new_key()
        expect_fresh(send(t, "json", accident), status)
        expect(t.start("", "/native/json").final_response().status, 201, "status of the retry")
        expect(t.take_effects(), ["order"], f"effects after {accident}")


@rule("native", "uploads")
def native_handler_reads_its_upload(t: Trial) -> None:
    def send_file(boundary: str, text: str, key: str) -> Response:
        content_type, body = upload(boundary, text.encode())
        return send(t, "upload", body=body, content_type=content_type, key=key)

    for text in "small", "x" * 3_000_000:  # frameworks keep a large file on disk
        key = new_key()
        first = send_file("first", text, key)
        expect_fresh(first)
        expect_replay(send_file("second", text, key), first)
        expect_reuse(send_file("first", text + "!", key))
        expect(t.take_effects() == [text], True, "the only effect is the content of the file")


@rule("native")
def native_put_and_delete_are_replayed(t: Trial) -> None:
    for method in "PUT", "DELETE":
        key = new_key()
        first = send(t, "json", method=method, key=key)
        expect_fresh(first)
        expect_replay(send(t, "json", method=method, key=key), first)
        expect_reuse(send(t, "json", key=key))
        expect_problem(send(t, "json", method=method, key="no UUID"), 400, "validation_failed")
    t.expect_effects("order", "order")


@rule("native")
def native_get_ignores_the_key(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(send(t, "json", method="GET", body=b"", content_type=""))
    t.expect_effects("order", "order")


@rule("native")
def native_path_counts_as_it_was_sent(t: Trial) -> None:
    expect_fresh(send(t, "%6Fther"))
    expect_reuse(send(t, "other"))


@rule("native")
def native_chunked_body_has_the_same_fingerprint(t: Trial) -> None:
    first = send(t, "json", body=b'{"sku":1}')
    chunks = b'4\r\n{"sk\r\n5\r\nu":1}\r\n0\r\n\r\n'
    headers = [("Transfer-Encoding", "chunked")]
    expect_replay(send(t, "json", body=chunks, headers=headers, has_length=False), first)


@rule("native")
def native_request_without_a_length_or_a_body_runs(t: Trial) -> None:
    expect_fresh(send(t, "json", body=b"", content_type="", has_length=False))
