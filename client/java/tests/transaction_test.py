"""@IdempotentTransaction with JPA, and the properties of routes.

Traps.java and Surroundings.java have the handlers.
"""

import hashlib
import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from client import Response
from java_services import BUILD, JAVA, JAVAC, ROOT, Service, serving
from proxy import LOSE_REPLY
from script import KILL_AT_COMMIT, KILL_SESSION, ORDER, Action
from script import action, at_commit, failure, in_attempts, insert, notice, script, sql, write
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

CLASSES = f"{BUILD}/boot:{BUILD}/boot/*"
ONE_ITEM = "INSERT INTO items VALUES (gen_random_uuid(), 'old', 0)"


@pytest.fixture(name="service", scope="module")
def running_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    no_pings = "-Dcom.zaxxer.hikari.aliveBypassWindowMs=3600000"  # they would count as round trips
    arguments = no_pings, "-cp", CLASSES, "atomic.AtomicService", "--spring.profiles.active=jpa"
    with serving(tmp_path_factory.mktemp("service"), *arguments) as service:
        yield service


@pytest.fixture(name="t")
def trial(service: Service) -> Iterator[Trial]:
    with service.trial() as t:
        t.execute("CREATE TABLE public.items (id uuid PRIMARY KEY, name text UNIQUE, version int)")
        t.execute("GRANT ALL ON items TO service")
        yield t
        t.execute("DROP TABLE items")


def post(t: Trial, trap: str, statement: str = "SELECT", key: str | None = None) -> Response:
    return t.post("", f"/trap/{trap}", headers=[("Statement", statement)], key=key)


def surrounded(t: Trial, how: str, statement: str = "SELECT", key: str | None = None) -> Response:
    return t.post("", f"/around/{how}", headers=[("Statement", statement)], key=key)


def take_items(t: Trial) -> list[str]:
    query = "WITH gone AS (DELETE FROM items RETURNING name) SELECT ARRAY(TABLE gone ORDER BY 1)"
    return list(t.value(query))


def expect_unknown_outcome(t: Trial) -> None:
    """The operator has to learn of the case before any retry."""
    assert t.value("SELECT true FROM idempotency_unknown_outcomes() WHERE key = %s", t.key)
    assert count_unknown_outcomes_in_log(t) == 1


def count_unknown_outcomes_in_log(t: Trial) -> int:
    return sum("unknown outcome" in line and t.key in line for line in t.log_lines())


def test_round_trips(service: Service, t: Trial) -> None:
    """The lowest count applies, because a new connection adds round trips of its own."""

    def round_trips(key: str) -> int:
        before = service.proxy.round_trips
        assert t.post(script(write()), key=key).status == 201
        return service.proxy.round_trips - before

    keys = [new_key() for _ in range(20)]
    assert min(round_trips("") for _ in keys) == 3
    assert min(map(round_trips, keys)) == 5
    assert min(map(round_trips, keys)) == 1  # replays


@pytest.mark.parametrize(
    ("trap", "status", "items"),
    [
        ("none", 200, ["order"]),
        ("renamed", 200, ["renamed"]),
        ("listeners", 200, ["after", "before", "order"]),
        ("redirect", 302, ["order"]),
        ("apart", 200, ["apart", "order"]),
        ("dry_run", 200, []),
        ("refused", 400, []),
        ("missing", 404, []),
        ("duplicate", 409, []),
        ("error_page", 409, []),
        ("checked", 500, []),
        ("caught_exception", 500, []),
        ("caught_sql", 500, []),
        ("caught_in_listener", 500, []),
        ("isolation", 500, []),
    ],
)
def test_key_changes_nothing(t: Trial, trap: str, status: int, items: list[str]) -> None:
    for key in "", t.key:
        expect_fresh(post(t, trap, insert("jdbc"), key), status)
        assert (take_items(t), t.take_effects()) == (items, ["jdbc"] if items else [])
    retry = post(t, trap)
    assert (retry.status, retry.is_replay, take_items(t)) == (status, status < 500, [])


def submit(t: Trial, write: str, *, fails: bool = False) -> Response:
    return t.post("", f"/form/{write}", headers=[("Fails", "yes")] if fails else [])


def test_rejected_form_can_be_corrected(t: Trial) -> None:
    t.execute(ONE_ITEM)
    expect_fresh(submit(t, "nothing"), 200)
    corrected = submit(t, "flush")
    expect_fresh(corrected, 200)
    expect_replay(submit(t, "flush"), corrected)
    expect_problem(submit(t, "nothing"), 422, "idempotency_key_reuse")
    assert take_items(t) == ["changed"]


@pytest.mark.parametrize("write", ["apart", "after"])
def test_page_is_replayed_after_a_write_in_another_transaction(t: Trial, write: str) -> None:
    t.execute(ONE_ITEM)
    first = submit(t, write)
    expect_fresh(first, 200)
    expect_replay(submit(t, write), first)
    assert take_items(t) == [write, "old"]


def test_failure_after_a_commit_without_a_seen_write_is_an_unknown_outcome(t: Trial) -> None:
    """The method may have written to a foreign table."""
    t.execute(ONE_ITEM)
    expect_fresh(submit(t, "nothing", fails=True), 500)
    expect_unknown_outcome(t)


@pytest.mark.parametrize("write", ["flush", "version", "listener", "completion"])
def test_only_write_marks_although_it_comes_late(t: Trial, write: str) -> None:
    t.execute(ONE_ITEM)
    expect_fresh(submit(t, write, fails=True), 500)
    expect_unknown_outcome(t)
    assert t.value("SELECT version FROM items") == 1


def test_exception_handler_can_call_another_handler(t: Trial) -> None:
    first = post(t, "retried")
    expect_fresh(first, 200)
    expect_replay(post(t, "retried"), first)
    assert take_items(t) == ["order"]


@pytest.mark.parametrize("trap", ["callable", "long"])
def test_response_that_cannot_be_held_keeps_its_row(t: Trial, trap: str) -> None:
    expect_fresh(post(t, trap), 200)
    expect_problem(t.start("", f"/trap/{trap}").final_response(), 409, "response_not_kept")
    assert take_items(t) == ["order"]


@pytest.mark.parametrize("statement", ["throw", failure("23505"), failure("40P01")])
@pytest.mark.parametrize("how", ["fallback_jdbc", "fallback_jpa", "fallback_event", "handler_jpa"])
def test_fallback_writes_once(t: Trial, how: str, statement: str) -> None:
    for key in "", t.key:
        first = surrounded(t, how, statement, key)
        assert (first.status < 300, take_items(t)) == (True, ["queued"])
    expect_replay(surrounded(t, how), first)
    assert take_items(t) == []


def test_handler_on_another_thread_marks_its_commit(t: Trial) -> None:
    assert surrounded(t, "late_thread").status == 500
    expect_problem(surrounded(t, "late_thread"), 409, "outcome_unknown")
    assert take_items(t) == ["order"]


def test_200_that_reports_a_deadlock_is_not_stored(t: Trial) -> None:
    expect_fresh(surrounded(t, "report", failure("40P01")), 200)
    expect_fresh(surrounded(t, "report"), 200)
    assert take_items(t) == ["order"]


def test_retry_inside_the_transaction_is_no_success(t: Trial) -> None:
    for key in "", t.key:
        expect_fresh(surrounded(t, "inner_retry", "throw", key), 500)
        assert take_items(t) == []


@pytest.mark.parametrize(
    ("how", "items"),
    [
        ("mask", ["order"]),
        ("inner", ["changed"]),
        ("inner_query", ["flushed"]),
        ("audit", ["audit", "order"]),
    ],
)
def test_late_change_is_saved_as_without_a_key(t: Trial, how: str, items: list[str]) -> None:
    for key in "", t.key:
        expect_fresh(surrounded(t, how, key=key), 200)
        assert take_items(t) == items


def test_dry_run_by_an_aspect_is_no_retry(t: Trial) -> None:
    expect_fresh(surrounded(t, "inner_dry_run", key=""), 200)
    assert take_items(t) == []


@pytest.mark.parametrize("trap", ["closed", "closed_as_conflict"])
def test_statement_on_a_closed_connection_gets_503(t: Trial, trap: str) -> None:
    expect_problem(post(t, trap), 503, "service_unavailable")


@pytest.mark.parametrize("how", ["changed", "flushed", "forced"])
def test_failed_optimistic_lock_lets_the_retry_run(t: Trial, how: str) -> None:
    t.execute("INSERT INTO items VALUES (gen_random_uuid(), 'order', 0)")
    expect_fresh(t.post("", f"/contended/{how}"), 409)
    expect_fresh(t.post("", f"/contended/{how}"), 200)


def test_listener_can_read_an_upload_after_the_commit(t: Trial) -> None:
    body = b'--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\nhi\r\n--b--'
    response = t.post("", "/upload", body=body, content_type="multipart/form-data; boundary=b")
    expect_fresh(response, 200)
    assert take_items(t) == ["hi"]


@pytest.mark.parametrize("route", ["/outer", "/outer/annotated"])
def test_success_is_replayed_after_an_outer_commit(t: Trial, route: str) -> None:
    first = t.post("", f"{route}/gift")
    expect_fresh(first, 200)
    expect_replay(t.post("", f"{route}/gift"), first)
    assert take_items(t) == ["gift", "order"]


@pytest.mark.parametrize("route", ["/outer", "/outer/annotated"])
def test_success_is_not_replayed_after_an_outer_rollback(t: Trial, route: str) -> None:
    t.post("", f"{route}/order")
    expect_problem(t.post("", f"{route}/order"), 409, "outcome_unknown")
    assert take_items(t) == []


def test_response_has_the_new_version(t: Trial) -> None:
    assert post(t, "renamed").json() == {"version": 1}


def test_redirect_waits_for_a_deferred_constraint(t: Trial) -> None:
    response = post(t, "redirect", at_commit(failure("23505"))["text"])
    expect_fresh(response, 409)
    assert (response.header("Location"), take_items(t)) == (None, [])


def test_response_to_a_deadlock_is_not_stored(t: Trial) -> None:
    expect_fresh(post(t, "none", failure("40P01")), 409)
    expect_fresh(post(t, "none"), 200)


def test_handler_can_declare_the_isolation_level(t: Trial) -> None:
    assert t.post("", "/serializable").body == b"serializable"


@pytest.mark.parametrize("trap", ["failing_callback", "unwritable"])
def test_failure_after_the_commit_is_an_unknown_outcome(t: Trial, trap: str) -> None:
    expect_fresh(post(t, trap), 500)
    expect_unknown_outcome(t)
    expect_problem(post(t, trap), 409, "outcome_unknown")
    assert take_items(t) == ["order"]


def test_lost_reply_to_commit_is_an_unknown_outcome(t: Trial) -> None:
    expect_problem(post(t, "none", notice(LOSE_REPLY)), 503, "service_unavailable")
    expect_unknown_outcome(t)
    expect_problem(post(t, "none"), 409, "outcome_unknown")
    assert take_items(t) == ["order"]


def test_report_of_a_lost_reply_to_commit_is_not_stored(t: Trial) -> None:
    """The fallback's 200 would hide that the order has committed."""
    expect_fresh(surrounded(t, "fallback", notice(LOSE_REPLY)), 200)
    expect_unknown_outcome(t)
    assert take_items(t) == ["order"]


@pytest.mark.parametrize("setting", ["TRANSACTION READ ONLY", "LOCAL ROLE conformance_visitor"])
def test_transaction_that_cannot_mark_commits_once(t: Trial, setting: str) -> None:
    with t.trigger_on_key("mark", "SELECT 1 / (current_setting('role') = 'none')::integer"):
        first = t.post(script(write(), sql(f"SET {setting}")))
    expect_fresh(first)
    expect_replay(t.post(), first)
    t.expect_effects("order")


def test_conflict_at_the_mark_is_handled_like_any_conflict(t: Trial) -> None:
    """PostgreSQL tells a SERIALIZABLE transaction of a conflict at any statement."""
    with t.trigger_on_key("mark", in_attempts(1, failure("40001"))):
        expect_fresh(post(t, "none"), 409)
    expect_fresh(post(t, "none"), 200)
    assert take_items(t) == ["order"]


def test_lost_commit_lets_the_retry_run(t: Trial) -> None:
    expect_problem(post(t, "none", KILL_AT_COMMIT), 503, "service_unavailable")
    assert count_unknown_outcomes_in_log(t) == 0
    expect_fresh(post(t, "none"), 200)
    assert take_items(t) == ["order"]


KILL_WRITER = """SELECT pg_terminate_backend(pid, 60000) FROM pg_locks
    WHERE relation = 'conformance.effects'::regclass AND mode = 'RowExclusiveLock'"""


@pytest.mark.parametrize(
    "loss", [action("beside", KILL_WRITER), action("catch", KILL_SESSION)], ids=["unseen", "caught"]
)
def test_final_error_on_a_lost_connection_gets_503(t: Trial, loss: Action) -> None:
    expect_problem(t.post(script(write(), loss, status=409)), 503, "service_unavailable")
    expect_fresh(t.post(script(write())))
    t.expect_effects("order")


def test_lost_connections_of_tomcats_pool(tmp_path: Path) -> None:
    arguments = "-cp", CLASSES, "atomic.AtomicService", "--spring.profiles.active=tomcat_pool"
    with serving(tmp_path, *arguments) as service, service.trial() as t:
        losing = script(write(), action("catch", KILL_SESSION), status=409)
        expect_problem(t.post(losing), 503, "service_unavailable")
        expect_fresh(t.post(script(write())))
        t.expect_effects("order")

        t.key = new_key()
        losing = script(write(), sql(notice(LOSE_REPLY)))
        expect_problem(t.post(losing), 503, "service_unavailable")
        expect_unknown_outcome(t)


def output_of(program: str, folder: Path) -> str:
    source = ROOT / f"client/java/tests/{program}.java"
    subprocess.run([*JAVAC, "-d", folder, "-cp", CLASSES, source], check=True)
    command = [*JAVA, "-cp", f"{folder}:{CLASSES}", f"pgidempotency.spring.{program}"]
    return subprocess.check_output(command, text=True)


def test_handler_runs_on_an_embedded_database(tmp_path: Path) -> None:
    output_of("EmbeddedDatabase", tmp_path)


def test_wrong_handlers_stop_the_start(tmp_path: Path) -> None:
    output = output_of("WrongHandlers", tmp_path)
    assert dict(re.findall(r"(\w+)\.post\(\) cannot .* because it (.*)\.", output)) == {
        "Future": "is asynchronous",
        "Stream": "is asynchronous",
        "Service": "has no request mapping",
        "Private": "is private, final or static",
        "ReadOnly": "is read-only",
        "Apart": "has a propagation other than REQUIRED",
        "OtherManager": "names a transaction manager",
        "StrictClass": "would lose the isolation level of its class. Repeat the class's"
        " @Transactional on the method",
    }


@pytest.mark.parametrize("route", ["/required", "/own/required"])
def test_required_key(t: Trial, route: str) -> None:
    expect_problem(t.post(ORDER, route, key=""), 400, "validation_failed")
    t.expect_attempts(0)
    expect_fresh(t.post(ORDER, route))
    expect_fresh(t.post(ORDER, route, key="", user=""))


@pytest.mark.parametrize("route", ["/ttl", "/own/ttl"])
def test_ttl(t: Trial, route: str) -> None:
    expect_fresh(t.post(ORDER, route))
    assert t.stored("round(extract(epoch FROM expires_at - created_at) / 86400)") == 30


def test_filter_with_a_higher_order_runs_after_ours(t: Trial) -> None:
    first = t.post("", "/later")
    expect_replay(t.post("", "/later"), first)


@pytest.mark.parametrize("route", ["/plain", "/own/plain"])
@pytest.mark.parametrize("text", ['[ "\\u20ac" ]', "[ " * 500 + "]" * 500], ids=["euro", "deep"])
def test_json_that_postgresql_hashed_as_bytes_is_replayed(t: Trial, route: str, text: str) -> None:
    first = t.post(ORDER, route, body=text.encode())
    of_bytes = hashlib.sha256(f"POST\n{route}\n{text}".encode()).digest()
    plain = json.dumps({"headers": {}, "body": first.body.decode()})
    update = "UPDATE idempotency_keys SET request_sha256 = %s, response_body = %s WHERE key = %s"
    assert t.value(f"{update} RETURNING true", of_bytes, plain, t.key)
    expect_replay(t.post(ORDER, route, body=text.encode()), first)


def test_each_property_has_metadata() -> None:
    main = ROOT / "client/java/src/main"
    source = (main / "java/pgidempotency/spring/IdempotencyProperties.java").read_text()
    components = re.findall(r"@param (\w+)", source)
    names = {re.sub("([A-Z])", r"-\1", name).lower() for name in components}
    metadata = main / "resources/META-INF/spring-configuration-metadata.json"
    described = {entry["name"] for entry in json.loads(metadata.read_text())["properties"]}
    assert described == {f"idempotency.{name}" for name in names}
