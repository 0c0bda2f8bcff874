"""Tests the driver for libpqxx where the conformance program ends. run.sh sets the environment."""

import gzip
import json
import os
from pathlib import Path

import pytest
from bed import ORPHAN, PARENT, block, data_layer, take_rows, take_work
from client import Response
from programs import Program
from proxy import Proxy
from script import COUNT, GATE, KILL_SESSION, RANDOM, THROW, Action
from script import action, at_commit, failure, hook, in_attempts, insert, script, sql, step, write
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key

MEBIBYTE = 1 << 20
MEMORY_CAP = [("Memory-Cap", str(16 * MEBIBYTE))]
UPLOAD = "multipart/form-data; boundary=x"
SQL_TEXTS = json.loads(Path("tests/vectors/sql_text.json").read_text())["texts"]


def expect_refusal(t: Trial, response: Response, log: Path, reason: str) -> None:
    expect_fresh(response, 500)
    t.expect_nothing_committed()
    assert reason in log.read_text()


def upload_of(size: int) -> bytes:
    head = b'--x\r\nContent-Disposition: form-data; name="f"; filename="f"\r\n\r\n'
    return head + b"a" * size + b"\r\n--x--\r\n"


def test_random_handlers_commit_the_same_or_nothing(t: Trial) -> None:
    nothing, count, refusals, successes = take_work(t), int(os.environ["PROGRAMS"]), 0, 0
    for seed in range(count):
        program = Program(seed)
        handler, key = program.script(), new_key()
        bare = t.post(handler, "/bare")
        expected = take_work(t)
        unkeyed = t.post(handler, key="")
        work = take_work(t, checks_hooks=not program.may_be_refused)
        assert (unkeyed.status, unkeyed.body, work) == (bare.status, bare.body, expected), seed
        keyed = t.post(handler, key=key)
        if keyed.status == program.status:
            expect_replay(t.post(handler, key=key), keyed)
            work = take_work(t, checks_hooks=True)
            assert (keyed.status, keyed.json(), work) == (bare.status, bare.json(), expected), seed
            successes += 1
        else:
            assert (keyed.status, take_work(t, checks_hooks=True)) == (500, nothing), seed
            assert bare.status == 500 or program.may_be_refused, seed
            refusals += bare.status == program.status
    print(f"{count} handlers: {successes} successes, {refusals} refusals")
    assert successes > count * 0.6 and 0 < refusals < count * 0.2


CAUGHT = block("ignore", block("commit", write("lost"), sql(failure("23505"))))
SWALLOWED = block(
    "ignore", block("commit", block("ignore", write()), action("parameter", "SELECT $1"))
)


@pytest.mark.parametrize(
    "route, handler, status, effects",
    [
        ("/plain", script(write(), CAUGHT, RANDOM), 201, ["order"]),
        ("/plain", script(SWALLOWED), 201, ["order"]),
        ("/plain", script(write(), RANDOM, status=409), 409, []),
        (
            "/steps",
            script(step("one", write("one")), step("two", write("two"))),
            201,
            ["one", "two"],
        ),
    ],
    ids=["success", "catch_all", "final_error", "steps"],
)
def test_cut_at_any_message_has_one_effect(
    t: Trial, proxy: Proxy, route: str, handler: str, status: int, effects: list[str]
) -> None:
    t.post(handler, route)
    for message in range(1000):
        t.value("WITH deleted AS (DELETE FROM conformance.effects) SELECT 1")
        key = new_key()
        proxy.watch(cut_at=message)
        first = t.start(handler, route, key=key).final_response()
        has_cut = proxy.has_cut
        proxy.watch()
        if has_cut and first.status == 503:
            first = t.start(handler, route, key=key).final_response()
        assert (first.status, t.effects()) == (status, effects), message
        expect_replay(t.post(handler, route, key=key), first)
        if not has_cut:
            break
    print(f"{message} cuts")
    assert 30 < message < 999


def test_round_trips(t: Trial, proxy: Proxy) -> None:
    def count(route: str, key: str, status: int = 201) -> int:
        proxy.watch()
        assert t.post(script(write(), status=status), route, key=key).status == status
        return proxy.kinds.count(b"Z")  # ReadyForQuery

    for status in (201, 201, 409):  # the driver prepares its statements
        count("/plain", new_key(), status)
    assert (count("/bare", ""), count("/plain", "")) == (3, 3)
    assert (count("/plain", t.key), count("/plain", t.key)) == (4, 2)
    assert count("/plain", new_key(), 409) == 6


def test_without_a_key_an_error_response_keeps_what_was_committed(t: Trial) -> None:
    response = t.post(script(block("commit", write(), hook()), hook("late"), status=409), key="")
    assert (response.status, response.header("Correlation-Id")) == (409, None)
    t.expect_effects("order", "hook")


def test_without_a_key_a_conflict_goes_to_the_server(t: Trial) -> None:
    assert t.post(script(write(), sql(in_attempts(1, failure("40001")))), key="").status == 500
    t.expect_attempts(1)
    t.expect_effects("order")


@pytest.mark.parametrize("key", [None, ""], ids=["keyed", "without a key"])
@pytest.mark.parametrize("end", ["rollback", "forget"])
def test_transaction_without_commit_drops_its_work_and_hooks(
    t: Trial, end: str, key: str | None
) -> None:
    expect_fresh(t.post(script(block(end, write("lost"), hook("lost")), write(), hook()), key=key))
    t.expect_effects("order", "hook")


def test_409_made_of_a_lack_of_memory_is_not_stored(t: Trial) -> None:
    assert t.post(script(action("catch", failure("53200")), status=409)).status in (409, 503)
    t.expect_nothing_committed()
    expect_fresh(t.post())


def test_409_made_of_a_deadlock_in_a_subtransaction_becomes_a_503(t: Trial) -> None:
    inner = block("ignore", block("commit", sql(in_attempts(1, failure("40P01")))))
    expect_fresh(t.post(script(block("commit", inner), status=409)), 503)
    t.expect_attempts(1)


def test_error_made_of_a_missing_connection_between_steps_is_not_stored(t: Trial) -> None:
    charge = step("charge", write())
    expect_fresh(t.post(script(charge, action("shortage", "null"), status=400), "/steps"), 400)
    expect_fresh(t.post(script(charge), "/steps"))
    t.expect_effects("order")


def test_409_made_of_a_lost_connection_becomes_a_503(t: Trial) -> None:
    expect_fresh(t.post(script(action("catch", in_attempts(1, KILL_SESSION)), status=409)), 503)
    t.expect_attempts(1)


def test_statements_after_a_lost_connection_do_not_commit(t: Trial) -> None:
    late = block("ignore", action("parameter", "INSERT INTO conformance.effects VALUES ($1)"))
    t.post(
        script(block("ignore", block("commit", action("catch", KILL_SESSION), late, late, late)))
    )
    t.expect_nothing_committed()


@pytest.mark.parametrize("control", ["COMMIT", "ROLLBACK", "END", "ABORT", "ROLLBACK; BEGIN"])
def test_raw_transaction_control_commits_nothing(t: Trial, log: Path, control: str) -> None:
    late = action("parameter", "INSERT INTO conformance.effects VALUES ($1)")
    inner = block("commit", write(), action("catch", control), *[block("ignore", late)] * 3)
    expect_refusal(t, t.post(script(COUNT, block("ignore", inner))), log, "Use libpqxx::Work")
    t.expect_attempts(1)


@pytest.mark.parametrize("rollback", ["ROLLBACK; {}", "ROLLBACK AND CHAIN; {}; COMMIT"])
def test_the_extension_refuses_a_write_in_the_text_of_a_rollback(t: Trial, rollback: str) -> None:
    text = rollback.format("INSERT INTO conformance.effects VALUES ('outside')")
    assert t.post(script(block("ignore", block("commit", action("catch", text))))).status == 500
    t.expect_nothing_committed()


@pytest.mark.parametrize(
    "mistake, reason",
    [
        (block("pqxx_work", write()), "in place of pqxx::work"),
        (block("work_elsewhere", write()), "on another connection"),
        (block("commit", block("second", write())), "one connection"),
        (block("nontransaction", block("second", write())), "one connection"),
        (block("nontransaction", sql("SAVEPOINT a")), "savepoint outside"),
        (block("leave_open", write()), "still open"),
        (sql("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"), "transaction of its own"),
        (block("ignore", sql("SET CONSTRAINTS ALL DEFERRED"), write()), "SET CONSTRAINTS"),
    ],
    ids=[
        "pqxx::work",
        "pool",
        "two at once",
        "in nontransaction",
        "savepoint",
        "left open",
        "isolation",
        "constraints",
    ],
)
def test_refusal_holds_even_if_it_is_caught(
    t: Trial, log: Path, mistake: Action, reason: str
) -> None:
    expect_refusal(t, t.post(script(write(), block("ignore", mistake))), log, reason)


def test_streamed_response_is_refused(t: Trial, log: Path) -> None:
    expect_refusal(t, t.post(route="/stream"), log, "streamed")


def test_streamed_response_is_not_collected_under_a_memory_cap(t: Trial, log: Path) -> None:
    expect_refusal(t, t.post(route="/stream", headers=MEMORY_CAP), log, "streamed")


LONG_JSON = b"[" + b"0," * MEBIBYTE + b"0]"


@pytest.mark.parametrize("route", ["/plain", "/own"])
def test_long_body_is_hashed_as_bytes(t: Trial, route: str) -> None:
    first = t.post(route=route, body=LONG_JSON)
    expect_fresh(first)
    expect_replay(t.post(route=route, body=LONG_JSON), first)
    expect_fresh(t.post(route=route, body=LONG_JSON + b" "), 422)
    t.expect_effects("order")


def test_long_upload_is_replayed_where_a_key_is_required(t: Trial) -> None:
    first = t.post(route="/required", body=upload_of(2 * MEBIBYTE), content_type=UPLOAD)
    expect_fresh(first)
    retry = t.post(route="/required", body=upload_of(2 * MEBIBYTE), content_type=UPLOAD)
    expect_replay(retry, first)


def test_long_body_with_ignored_fields_gets_413(t: Trial) -> None:
    expect_problem(t.post(route="/ignore", body=LONG_JSON), 413, "content_too_large")
    t.expect_nothing_committed()


def test_long_body_without_a_key_is_not_copied_under_a_memory_cap(t: Trial) -> None:
    expect_fresh(t.post(route="/ignore", body=70 * MEBIBYTE * b"a", key="", headers=MEMORY_CAP))


@pytest.mark.parametrize("route", ["/plain", "/own"])
def test_optional_key_does_not_limit_an_upload(t: Trial, route: str) -> None:
    def post(size: int, key: str | None = None) -> Response:
        return t.post(route=route, body=upload_of(size), content_type=UPLOAD, key=key)

    expect_fresh(post(2 * MEBIBYTE, key=""))
    first = post(2 * MEBIBYTE)
    expect_fresh(first)
    expect_replay(post(2 * MEBIBYTE), first)
    assert post(2 * MEBIBYTE + 1).status == 422


@pytest.mark.parametrize(
    "statement, reason",
    [("PREPARE twice AS SELECT", "exists already"), (failure("23505"), "went on after an error")],
    ids=["prepare", "other"],
)
@pytest.mark.parametrize("transaction", ["nontransaction", "commit"])
def test_error_outside_of_a_work_is_named_in_the_log(
    t: Trial, log: Path, statement: str, reason: str, transaction: str
) -> None:
    failing = block("ignore", block("nontransaction", sql(statement), sql(statement)))
    handler = script(failing, block("ignore", block(transaction, write())), status=422)
    expect_refusal(t, t.post(handler), log, reason)


def test_deeply_nested_json_is_replayed(t: Trial) -> None:
    body = b"[" * 100_000 + b"]" * 100_000
    first = t.post(body=body)
    expect_fresh(first)
    expect_replay(t.post(body=body), first)


def test_retry_that_is_compressed_again_is_replayed(t: Trial) -> None:
    def post(body: bytes, time: int) -> Response:
        return t.post(body=gzip.compress(body, mtime=time), headers=[("Content-Encoding", "gzip")])

    first = post(b'{"sku": 1}', time=1)
    expect_fresh(first)
    expect_replay(post(b'{"sku": 1}', time=2), first)
    expect_replay(t.post(body=b'{"sku": 1}'), first)
    assert post(b'{"sku": 2}', time=1).status == 422


@pytest.mark.parametrize("status", [301, 302, 303])
def test_redirect_commits_without_an_option(t: Trial, status: int) -> None:
    first = t.post(script(write(), status=status, headers=[("Location", "/orders/1")], body=b""))
    expect_fresh(first, status)
    t.expect_effects("order")
    expect_replay(t.post(), first)


def test_303_without_a_location_after_a_write_is_an_error(t: Trial) -> None:
    expect_fresh(t.post(script(write(), status=303, headers=[], body=b"")), 500)
    t.expect_nothing_committed()


def test_304_after_an_update_of_no_rows_is_sent(t: Trial) -> None:
    update = block("commit", sql("UPDATE items SET note = NULL WHERE false"))
    handler = script(update, status=304, headers=[], body=b"")
    assert t.post(handler).status == 304


def test_isolation_level_that_is_not_stricter_is_accepted(t: Trial) -> None:
    level = sql("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    expect_fresh(t.post(script(block("commit", level, write()))))
    t.expect_effects("order")


@pytest.mark.parametrize("route", ["/bare", "/plain"])
@pytest.mark.parametrize("transaction", ["nontransaction", "commit"])
def test_stream_does_not_spoil_its_connection(t: Trial, transaction: str, route: str) -> None:
    handler = script(block(transaction, action("import", "imported")))
    assert t.post(handler, route, key=new_key()).status == 201
    expect_fresh(t.post())
    t.expect_effects("imported", "order")


def test_handler_can_end_with_a_stream_in_a_nontransaction(t: Trial) -> None:
    handler = script(COUNT, block("nontransaction", action("import", "imported")))
    for _ in range(4):  # until the driver has prepared its statements
        expect_fresh(t.post(handler, key=new_key()))
    t.expect_attempts(4)


@pytest.mark.parametrize(
    "library, function",
    [
        ("linked.so", "write_with_connection"),
        ("linked.so", "write_with_database"),
        ("plugin.so", "write_with_database"),
    ],
)
def test_shared_library_writes_in_the_transaction_of_the_request(
    t: Trial, library: str, function: str
) -> None:
    handler = script(sql(in_attempts(1, failure("40P01"))))
    expect_fresh(t.post(handler, headers=data_layer(library, function)), 503)
    expect_fresh(t.post(handler, headers=data_layer(library, function)))
    t.expect_effects("order")
    assert t.post(script(), key="", headers=data_layer(library, function)).status == 201
    t.expect_effects("order", "order")


def test_plugin_that_has_not_borrowed_its_connection_is_refused(t: Trial, log: Path) -> None:
    # A copy has its own variables, and has never called borrow().
    plugin = Path(os.environ["SERVICE"]).with_name("plugin.so")
    plugin.with_name("copy.so").write_bytes(plugin.read_bytes())
    response = t.post(headers=data_layer("copy.so", "write_with_connection"))
    expect_refusal(t, response, log, "-rdynamic")


@pytest.mark.parametrize("text", SQL_TEXTS, ids=[text["name"] for text in SQL_TEXTS])
def test_transaction_control_is_refused_in_any_text(t: Trial, text: dict[str, str]) -> None:
    response = t.post(script(write(), action("catch", text["sql"])))
    assert (response.status, t.effects()) == ((500, []) if text["control"] else (201, ["order"]))


def test_final_error_undoes_a_nontransaction(t: Trial) -> None:
    handler = script(
        block("nontransaction", write(), action("catch", failure("23505"))), status=409
    )
    first = t.post(handler)
    expect_replay(t.post(), first)
    t.expect_effects()


def test_set_local_ends_with_its_transaction(t: Trial) -> None:
    read = action(
        "query", "SELECT concat(current_user, current_schema, current_setting('app.tenant'))"
    )
    settings = [
        sql(f"SET LOCAL {text}") for text in ("ROLE clerk", "search_path = other", "app.tenant = a")
    ]
    assert t.post(script(block("commit", *settings, read), read)).json() == [
        "clerkothera",
        "servicepublic",
    ]


@pytest.mark.parametrize("form", ["SET LOCAL {} = '{}'", "SELECT set_config('{}', '{}', true)"])
def test_setting_of_a_nontransaction_lasts_for_the_request(t: Trial, form: str) -> None:
    values = {"role": "clerk", "search_path": "other", "statement_timeout": "1h", "app.tenant": "a"}
    settings = block("nontransaction", *(sql(form.format(*pair)) for pair in values.items()))
    reads = [action("query", f"SELECT current_setting('{name}', true)") for name in values]
    first = t.post(script(settings, write(), block("rollback", write("lost")), *reads))
    expect_fresh(first)
    assert first.json() == list(values.values())
    t.expect_effects("order")
    assert t.post(script(*reads), key="").json() == ["none", '"$user", public', "0", ""]


def test_role_of_a_nontransaction_holds_for_its_deferred_triggers(t: Trial) -> None:
    trigger = at_commit("INSERT INTO conformance.effects VALUES (current_user)")
    expect_fresh(t.post(script(block("nontransaction", sql("SET LOCAL ROLE clerk"), trigger))))
    t.expect_effects("clerk")


def test_timeout_of_a_nontransaction_ends_before_the_response_is_stored(t: Trial) -> None:
    t.rival.execute("""CREATE TRIGGER require_no_timeout AFTER UPDATE ON idempotency_keys
           FOR EACH ROW EXECUTE FUNCTION other.require_no_timeout()""")
    t.rival.commit()
    response = t.post(script(block("nontransaction", sql("SET LOCAL statement_timeout = '1h'"))))
    t.rival.execute("DROP TRIGGER require_no_timeout ON idempotency_keys")
    t.rival.commit()
    expect_fresh(response)


def test_setting_that_nobody_has_set_stays_null(t: Trial) -> None:
    t.post(script(sql(KILL_SESSION)))  # the next connection is a new one
    is_null = action("query", "SELECT current_setting('app.tenant', true) IS NULL")
    assert t.post(script(write(), is_null)).json() == ["t"]


def test_deferred_constraint_fails_the_commit_of_its_transaction(t: Trial) -> None:
    [error] = t.post(script(block("note", block("commit", ORPHAN)), PARENT)).json()
    assert "foreign_key_violation" in error
    assert take_rows(t) == [["(1,)"], [], [], []]


def test_constraint_is_deferred_again_in_the_next_transaction(t: Trial) -> None:
    other = sql("INSERT INTO items VALUES (2)")
    expect_fresh(t.post(script(other, block("commit", ORPHAN, PARENT))))


@pytest.mark.parametrize("shared", ["", "_shared"])
@pytest.mark.parametrize("lock", ["-5000000000", "-1, 2"])
def test_released_advisory_lock_is_held_until_the_commit(t: Trial, lock: str, shared: str) -> None:
    take, release = (
        sql(f"SELECT pg_advisory_{verb}{shared}({lock})") for verb in ("lock", "unlock")
    )
    is_free = f"SELECT pg_try_advisory_xact_lock({lock})"
    with t.closed_gate():
        call = t.start(script(action("hold"), take, write(), block("rollback", release), GATE))
        t.wait_at_gate()
        assert not t.value(is_free)
    expect_fresh(call.response())
    assert t.value(is_free)


def test_advisory_lock_around_a_nontransaction_is_refused(t: Trial, log: Path) -> None:
    take, release = (sql(f"SELECT pg_advisory_{verb}(9)") for verb in ("lock", "unlock"))
    response = t.post(script(block("nontransaction", take, write(), release)))
    expect_refusal(t, response, log, "advisory lock")


def test_lock_that_could_not_be_released_does_not_stay_in_the_pool(t: Trial) -> None:
    take, release = (sql(f"SELECT pg_advisory_{verb}(9)") for verb in ("lock", "unlock"))
    t.post(script(block("nontransaction", take, action("catch", failure("23505")), release)))
    t.wait_until(lambda: t.value("SELECT pg_try_advisory_xact_lock(9)"), "the lock")


def test_handler_on_another_connection_is_reported_and_runs_once(t: Trial, log: Path) -> None:
    kill = """SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
              WHERE state = 'idle in transaction' AND usename = 'service'"""
    expect_fresh(t.post(script(block("elsewhere", sql(insert("order")), sql(kill))), "/ttl"))
    t.expect_effects("order")
    assert "another connection" in log.read_text()


def test_conflict_on_another_connection_does_not_run_the_handler_again(t: Trial) -> None:
    expect_fresh(t.post(script(COUNT, block("elsewhere", sql(failure("40001"))), THROW)), 500)
    t.expect_attempts(1)
