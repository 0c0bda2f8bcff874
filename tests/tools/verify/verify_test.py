"""idempotency-verify, between a client and the service of service.py."""

import hashlib
import json
import re
import shlex
import signal
import socket
import subprocess

import manual
import pytest
import requests
from tool import FLAG, TOOL, Proxy, sql, verdicts_of

OUR_OBJECTS = """SELECT (SELECT count(*) FROM pg_namespace WHERE nspname = 'idempotency_verify')
  + (SELECT count(*) FROM pg_trigger WHERE tgname LIKE 'idempotency\\_verify%')"""


def run(*arguments):
    return subprocess.run([TOOL, *arguments], capture_output=True, text=True)


VERDICTS = {
    "/orders": ("protected", []),
    "/steps": ("protected", []),
    "/tokens": ("protected", []),
    "/emptied": ("protected", []),
    "/guest/orders": ("ran twice", ["public.orders"]),
    "/guest/sign-up": ("ran twice", ["public.users"]),
    "/audited": ("wrote outside", ["public.audit"]),
    "/new-header": ("replay differs", ["header X-Trace"]),
    "/new-body": ("replay differs", ["body"]),
    "/redirect": ("refused", ["status 500"]),
    "/search": ("wrote nothing", []),
    "/invalid": ("wrote nothing", []),
    "/touched": ("wrote nothing", []),
}


@pytest.mark.parametrize(
    "installation, copies", [("extension", "1"), ("portable", "1"), ("extension", "4")]
)
def test_each_route_gets_its_verdict(start, copies):
    proxy = start("--json", "--copies", copies)
    for path in VERDICTS:
        proxy.post(path)
    assert sorted(proxy.verdicts()) == sorted(
        (f"POST {path}", *verdict) for path, verdict in VERDICTS.items()
    )


def test_retry_that_is_refused_before_its_key_is_read_differs(start):
    proxy = start("--json")
    proxy.post("/logout")
    assert proxy.verdicts() == [
        ("POST /logout", "replay differs", ["not a replay", "status 401 after 201"])
    ]


def test_retry_that_is_not_replayed_and_writes_nothing_has_not_run_twice(start):
    proxy = start("--json")
    proxy.post("/sign-out")
    assert proxy.verdicts() == [
        ("POST /sign-out", "replay differs", ["header Cache-Control", "not a replay"])
    ]


def test_ignored_route_gets_one_request_as_it_is(start, app):
    proxy = start("--json", "--ignore-route", "POST /guest/orders")
    assert proxy.post("/guest/orders").status_code == 201
    proxy.post("/orders")
    assert proxy.verdicts() == [("POST /orders", "protected", [])]
    assert ["Idempotency-Key" in headers for headers in app.seen] == [False, True, True]


def test_each_mutation_of_graphql_is_a_route(start):
    proxy = start("--json")
    queries = (
        "mutation{addItem}",
        "fragment F on A { id }\nmutation Pay($id: ID!) {\n pay(id: $id) { ...F } }",
        '{ search(text: "} mutation { secret") }',
        ["no text"],
    )
    for query in queries:
        proxy.post("/graphql", json={"query": query})
    assert [route for route, _, _ in proxy.verdicts()] == [
        "POST /graphql",
        "POST /graphql addItem",
        "POST /graphql pay",
    ]


def test_copies_at_the_same_time_find_a_race(start):
    proxy = start("--json", "--copies", "2")
    proxy.post("/guest/by-hand")
    assert proxy.verdicts() == [("POST /guest/by-hand", "ran twice", ["public.orders"])]


def test_client_gets_the_first_response(start):
    response = start("--copies", "3").post("/guest/sign-up")
    assert (response.status_code, "Idempotent-Replay" in response.headers) == (201, False)


def test_client_keeps_its_own_key(start):
    proxy, headers = start(), {"Idempotency-Key": "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"}
    first, second = (proxy.post("/orders", headers=headers) for _ in range(2))
    assert (second.json(), second.headers["Idempotent-Replay"]) == (first.json(), "true")


def test_key_can_have_another_header(start, app):
    start("--header", "X-Key").post("/orders")
    assert app.seen[0]["X-Key"] == app.seen[1]["X-Key"] and "Idempotency-Key" not in app.seen[0]


@pytest.mark.parametrize("name", ["job_queue", "public.job_queue", "job*"])
def test_table_of_jobs_can_be_ignored(start, name):
    proxy = start("--json", "--ignore-table", name)
    proxy.post("/with-job")
    assert proxy.verdicts() == [("POST /with-job", "protected", [])]


def test_header_can_be_ignored(start):
    proxy = start("--ignore-header", "x-trace")
    proxy.post("/new-header")
    assert proxy.stop()[0] == 0


def test_table_that_the_tests_create_is_watched(start):
    proxy = start("--json")
    sql("CREATE TABLE later (note text); GRANT ALL ON later TO service")
    proxy.post("/tables/later")
    assert proxy.verdicts() == [("POST /tables/later", "protected", [])]


def test_table_without_the_privilege_for_a_trigger_is_named(start):
    sql("GRANT CREATE ON DATABASE extension TO service; REVOKE TRIGGER ON audit FROM service")
    _, out = start("--conninfo", "user=service").stop()
    assert "may not create a trigger: public.audit\n" in out
    assert sql(OUR_OBJECTS) == 0


@pytest.mark.parametrize("is_chunked", [False, True])
def test_upload_arrives_unchanged(start, is_chunked):
    body = (
        b'--b\r\nContent-Disposition: form-data; name="f"; filename="f"\r\n\r\n'
        + bytes(range(256)) * 8000
        + b"\r\n--b--\r\n"
    )
    headers = {"Content-Type": "multipart/form-data; boundary=b", "Expect": "100-continue"}
    response = requests.put(
        start().url + "/upload", iter([body]) if is_chunked else body, headers=headers
    )
    assert response.json() == {"sha256": hashlib.sha256(body).hexdigest()}


def test_open_stream_holds_up_neither_a_write_nor_the_end(start, app):
    proxy = start()
    with requests.get(proxy.url + "/events", stream=True) as stream:
        assert stream.raw.read(11) == b"data: first"
        assert proxy.post("/orders").status_code == 201
        assert proxy.stop()[0] == 0
    assert len(app.seen) == 3


def test_report_has_no_body_and_no_credential(start):
    proxy = start("--conninfo", "password=hunter2")
    for id in "hunter2@example.com", "4711", "Zx81hunter2Q":
        proxy.post(
            f"/orders/{id}/lines?token=hunter2",
            json={"card": "hunter2"},
            headers={"Authorization": "hunter2"},
        )
    _, out = proxy.stop()
    assert "3 POST /orders/*/lines\n" in out and "hunter2" not in out


def test_run_without_a_write_does_not_pass(start):
    proxy = start()
    proxy.post("/search")
    status, out = proxy.stop()
    assert status == 1 and "No request changed a table" in out


def test_application_that_hangs_is_not_checked(start, app):
    proxy = start("--json", "--timeout", "1")
    assert proxy.post("/hanging").status_code == 502
    status, out = proxy.stop()
    report, end = json.JSONDecoder().raw_decode(out)
    assert (status, [line[:2] for line in verdicts_of(report)]) == (
        1,
        [("POST /hanging", "not checked")],
    )

    # The request has a lock on the keys. That leaves their trigger,
    # and does not hold up the next run.
    assert "the trigger on the keys stays" in out[end:] and sql(OUR_OBJECTS) == 3
    proxy = start("--json")
    proxy.post("/orders")
    app.ended.set()
    assert proxy.verdicts() == [("POST /orders", "protected", [])]
    assert sql(OUR_OBJECTS) == 0


def test_application_that_is_down_gives_a_502(start):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        proxy = start(url=f"127.0.0.1:{closed.getsockname()[1]}")
        assert [
            requests.request(method, proxy.url).json()["status"] for method in ("GET", "POST")
        ] == [502, 502]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_signal_removes_the_triggers(start, number):
    proxy = start()
    assert sql(OUR_OBJECTS) > 0
    proxy.stop(number)
    assert sql(OUR_OBJECTS) == 0


def test_next_start_removes_the_triggers_of_a_killed_run(start):
    start().stop(signal.SIGKILL)
    while sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"):
        pass  # the server ends that session
    proxy = start("--ignore-table", "*")
    assert sql(OUR_OBJECTS) == 3  # the schema, and the two triggers on the keys
    proxy.stop()
    assert sql(OUR_OBJECTS) == 0


def test_second_run_leaves_the_first_one_alone(start, app):
    proxy = start()
    second = run(FLAG, app.url)
    assert (second.returncode, "another idempotency-verify" in second.stderr) == (3, True)
    proxy.post("/orders")
    assert proxy.stop()[0] == 0


def test_schema_of_the_application_stays(app):
    sql("CREATE SCHEMA idempotency_verify")
    assert run(FLAG, app.url).returncode == 3
    sql("DROP SCHEMA idempotency_verify")


@pytest.mark.parametrize(
    "arguments",
    [
        ["http://127.0.0.1:1"],
        [FLAG],
        [FLAG, "https://127.0.0.1"],
        [FLAG, "--copies", "0", "127.0.0.1:1"],
    ],
)
def test_wrong_arguments_get_the_usage(arguments):
    result = run(*arguments)
    assert (result.returncode, "[OPTIONS] URL" in result.stderr) == (2, True)


def example_of_the_manual_page():
    page = (manual.ROOT / "client/tools/idempotency-verify.1").read_text()
    return page.split(".nf\n")[1].split(".fi\n")[0].replace("\\&", "")


@pytest.mark.parametrize(
    "shown", [manual.example("verify-report"), example_of_the_manual_page()], ids=["guide", "man"]
)
def test_manual_shows_a_real_report(app, shown):
    command, report = re.match(
        r"\$ idempotency-verify (.*?)\n.*?\^C\n(.*)", shown, re.DOTALL
    ).groups()
    ours = {"dbname=shop_test": "", "8001": "0", "http://127.0.0.1:8000": app.url}
    proxy = Proxy([ours.get(word, word) for word in shlex.split(command)])
    for path in (
        "/guest/sign-up",
        "/audited",
        "/orders",
        "/orders",
        "/orders/7/lines",
        "/search",
        "/checkout",
    ):
        proxy.post(path)
    status, printed = proxy.stop()
    beginning = report.removesuffix("    ...\n")
    assert (status, printed[: len(beginning)]) == (1, beginning)
