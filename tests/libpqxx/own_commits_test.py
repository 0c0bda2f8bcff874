"""Tests own commits on libpqxx: the handler runs as without a key, and no retry repeats a write.

The fingerprint does not cover the script, so a retry can have another one.
"""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from bed import ORPHAN, PARENT, block, data_layer, running_service, take_work
from client import Response
from programs import Program
from proxy import Proxy
from rules.bookkeeping import AUDIT
from rules.own_commits import let_takeover_time_pass
from script import GATE, HTML, KILL_SESSION, RANDOM, THROW, Action, action, at_commit, failure
from script import WAIT_AT_GATE, hook, insert, script, sql, write
from trial import POOL_SIZE, Trial, expect_fresh, expect_problem, expect_replay, new_key

PROGRAMS = int(os.environ["PROGRAMS"])
ORDER = script(write(), RANDOM)
MARK = action("mark")
GATE_WITHOUT_POOL = action("gate", "dbname=test")
SLOW_COMMIT = at_commit(WAIT_AT_GATE)["text"]
UNMARKED, MARKED = 100, 101


def post(t: Trial, handler: str = ORDER) -> Response:
    return t.post(handler, "/own")


def expect_retry_not_to_run(t: Trial, code: str = "outcome_unknown") -> None:
    before = t.effects()
    expect_problem(post(t), 409, code)
    assert t.effects() == before


@contextlib.contextmanager
def outage(t: Trial) -> Iterator[None]:
    """The service loses its connections, and gets no new ones."""
    t.rival.execute("ALTER ROLE service NOLOGIN")
    t.rival.commit()
    t.value(
        "SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity"
        " WHERE usename = 'service'"
    )
    try:
        yield
    finally:
        t.rival.execute("ALTER ROLE service LOGIN")
        t.rival.commit()


# --- Random handlers.


def compare_random_handlers(t: Trial, count: int) -> None:
    for seed in range(count):
        program = Program(seed)
        handler, t.key = program.script(), new_key()
        bare = t.post(handler, "/bare")
        expected = take_work(t)
        keyed = post(t, handler)
        is_success = keyed.status == program.status
        work = take_work(t, checks_hooks=is_success and not program.may_be_refused)
        assert (keyed.status, work) == (bare.status, expected), seed
        if is_success:
            assert keyed.json() == bare.json(), seed
            expect_replay(post(t, handler), keyed)
        elif any(expected):
            expect_retry_not_to_run(t)


def test_random_handlers_run_as_without_a_key(t: Trial) -> None:
    compare_random_handlers(t, PROGRAMS // 2)


def check_mark(t: Trial) -> None:
    """After a 500: committed rows imply a mark, and without a mark the retry runs."""
    has_rows = any(take_work(t))
    is_marked = t.stored("response_status") == MARKED
    assert is_marked or not has_rows
    assert post(t, script()).status == (409 if is_marked else 201)


def programs_without_a_commit_in_sql(count: int) -> Iterator[list[Action]]:
    """The driver cannot know that a statement of a Work was a COMMIT if its reply is lost."""
    for seed in range(count):
        actions = Program(seed).actions
        if '"COMMIT"' not in script(*actions):
            yield actions


def cuts_in(kinds: list[bytes]) -> Iterator[int]:
    """The numbers of the messages with which a statement, its whole reply, or its end is lost."""
    for number, (before, kind) in enumerate(zip([b""] + kinds, kinds)):
        if kind in (b"Q", b"P", b"Z") or before in (b"Q", b"S"):
            yield number


def test_rows_imply_a_mark_wherever_a_connection_is_cut(t: Trial, proxy: Proxy) -> None:
    def run(actions: list[Action], cut_at: int | None) -> list[bytes]:
        t.key = new_key()
        proxy.watch(cut_at)
        assert post(t, script(*actions, THROW)).status == 500
        kinds = proxy.kinds
        proxy.watch()
        check_mark(t)
        return kinds

    kinds_of_write = [
        [block("note", block(verb, PARENT))] for verb in ("commit", "pqxx_work", "nontransaction")
    ]
    for actions in (*kinds_of_write, *programs_without_a_commit_in_sql(PROGRAMS // 100)):
        run(actions, None)  # it opens the connections
        for cut_at in cuts_in(run(actions, None)):
            run(actions, cut_at)


def test_rows_imply_a_mark_after_a_kill_at_any_statement(t: Trial) -> None:
    def with_kill(actions: list[Action]) -> Iterator[list[Action]]:
        for index, one in enumerate(actions):
            before, after = actions[:index], actions[index + 1 :]
            if one["do"] in ("sql", "query"):
                yield [*before, one, sql(KILL_SESSION), *after]
            for inner in with_kill(one["actions"]):
                yield [*before, one | {"actions": inner}, *after]

    for program in programs_without_a_commit_in_sql(PROGRAMS // 30):
        for actions in with_kill(program):
            t.key = new_key()
            assert post(t, script(*actions, THROW)).status == 500
            check_mark(t)


def test_check_sees_a_write_that_nobody_watches(t: Trial) -> None:
    post(t, script(block("elsewhere", PARENT), THROW))
    with pytest.raises(AssertionError):
        check_mark(t)


# --- The mark.


def test_first_write_marks_the_key_and_no_connection_is_held(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(RANDOM, write(), GATE_WITHOUT_POOL), "/own")
        t.wait_at_gate()
        assert t.stored("response_status") == MARKED
        assert t.post(route="/lent").body == b"0"
    expect_fresh(call.response())


def test_round_trips(t: Trial, proxy: Proxy) -> None:
    def count(handler: str, key: str) -> int:
        proxy.watch()
        assert t.post(handler, "/own", key=key).status == 201
        return proxy.kinds.count(b"Z")  # ReadyForQuery

    for _ in range(3):  # until the driver has prepared its statements
        count(ORDER, new_key())
    one = script(write())
    assert (count(one, ""), count(one, t.key), count(one, t.key)) == (3, 5, 1)
    assert count(script(RANDOM), new_key()) == 5


def test_retry_runs_after_a_success_that_hides_a_temporary_error(t: Trial) -> None:
    at_its_commit = block("commit", at_commit(failure("40001")))
    expect_fresh(post(t, script(block("ignore", at_its_commit), status=200)), 200)
    expect_fresh(post(t))
    t.expect_effects("order")


@pytest.mark.parametrize(
    "effect",
    [
        sql("NOTIFY orders"),
        block("pqxx_work", write()),
        block("nontransaction", write()),
        block("nontransaction", action("import", "imported")),
        block("forget", sql("ROLLBACK"), write()),
        block("work_elsewhere", write()),
    ],
    ids=["NOTIFY", "pqxx::work", "nontransaction", "COPY", "after ROLLBACK", "pool"],
)
def test_retry_does_not_run_after_a_failure_with_an_effect(t: Trial, effect: Action) -> None:
    expect_fresh(post(t, script(effect, THROW)), 500)
    expect_retry_not_to_run(t)


@pytest.mark.parametrize(
    "work",
    [
        block("commit", AUDIT, sql("NOTIFY orders")),
        block("pqxx_work", AUDIT),
        block("nontransaction", AUDIT),
    ],
    ids=["NOTIFY", "pqxx::work", "nontransaction"],
)
def test_bookkeeping_marks_where_the_server_cannot_decide(t: Trial, work: Action) -> None:
    expect_fresh(post(t, script(work, THROW)), 500)
    expect_retry_not_to_run(t)


@pytest.mark.parametrize("library", ["linked.so", "plugin.so"])
@pytest.mark.parametrize("function", ["write_with_connection", "write_with_database"])
def test_write_of_a_shared_library_marks_the_key(t: Trial, library: str, function: str) -> None:
    expect_fresh(t.post(script(THROW), "/own", headers=data_layer(library, function)), 500)
    t.expect_effects("order")
    expect_retry_not_to_run(t)


def test_work_in_another_database_with_our_functions_marks_the_key(t: Trial) -> None:
    subprocess.run(["createdb", "archive"], check=True)
    subprocess.run(["migrations/migrate", "portable", "dbname=archive"], check=True)
    archive = action("other_database", "dbname=archive", sql("CREATE TABLE copies ()"))
    expect_fresh(t.post(script(archive, status=502), "/own"), 502)
    expect_problem(t.post(route="/own"), 409, "outcome_unknown")


def test_work_in_a_database_without_the_functions_of_postgresql_13(t: Trial) -> None:
    rename = "ALTER FUNCTION pg_current_xact_id_if_assigned RENAME TO missing"
    subprocess.run(["createdb", "legacy"], check=True)
    subprocess.run(["psql", "--no-psqlrc", "--command", rename, "legacy"], check=True)
    read = action("other_database", "dbname=legacy", sql("SELECT 1"))
    expect_fresh(post(t, script(read, status=502)), 502)
    create = action("other_database", "dbname=legacy", sql("CREATE TABLE copies ()"))
    expect_fresh(post(t, script(create, status=502)), 502)
    expect_retry_not_to_run(t)


@pytest.mark.parametrize("status", [200, 400])
@pytest.mark.parametrize("kind", ["null", "exception", "full server"])
def test_response_to_a_missing_connection_is_not_stored(t: Trial, kind: str, status: int) -> None:
    expect_fresh(post(t, script(action("shortage", kind), status=status)), status)
    expect_fresh(post(t))
    t.expect_effects("order")


def test_response_to_a_connection_that_was_lost_in_the_pool_is_not_stored(t: Trial) -> None:
    first = post(t, script(action("shortage", "lost"), status=400))
    has_reconnected = first.json() == ["connected"]  # libpqxx 6 can do that by itself
    assert post(t).status == (400 if has_reconnected else 201)


def test_response_to_a_missing_connection_is_stored_after_a_write(t: Trial) -> None:
    first = post(t, script(action("shortage", "null"), write(), status=400))
    expect_replay(post(t), first)
    t.expect_effects("order")


def test_write_on_a_connection_that_nobody_watches_is_reported(t: Trial, log: Path) -> None:
    expect_fresh(t.post(ORDER, "/any/own", key=new_key()))
    assert "mark_effect()" not in log.read_text()
    expect_fresh(t.post(script(RANDOM, block("elsewhere", write())), "/any/own"))
    assert "without a write" in log.read_text()


def test_statement_that_commits_by_itself_has_its_mark_before_it_runs(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(block("nontransaction", GATE)), "/own")
        t.wait_at_gate()
        assert t.stored("response_status") == MARKED
    expect_fresh(call.response())


def test_borrow_costs_one_round_trip(t: Trial, proxy: Proxy) -> None:
    handler = script(block("nontransaction", write()))
    t.post(handler, "/own", key=new_key())
    proxy.watch()
    expect_fresh(post(t, handler))
    assert proxy.kinds.count(b"Z") == 4  # the claim, the mark, the statement and the end


def through(function: str, *statements: str) -> Action:
    """Sends the statements through a function of one Work, and drops the Work."""
    return action("through", function, *map(sql, statements))


def major_version(t: Trial) -> int:
    return int(t.post(route="/version").body)


def expect_mark_before_the_commit(t: Trial, work: Action) -> None:
    """The commit of the work has to wait at the gate."""
    t.key = new_key()
    with t.closed_gate():
        call = t.start(script(work), "/own")
        t.wait_at_gate()
        assert t.stored("response_status") == MARKED, work
    expect_fresh(call.response())


def test_commit_as_sql_marks_first_through_each_function(t: Trial) -> None:
    functions = ["exec", "exec0", "exec1", "exec_n"]
    functions += ["exec_params", "exec_params0", "exec_params_n"]
    if major_version(t) >= 7:
        functions += ["exec with a description", "exec with a view", "exec with parameters"]
        expect_fresh(post(t, script(through("exec with braces", "SELECT"))))
    for function in functions:
        expect_mark_before_the_commit(t, through(function, SLOW_COMMIT, "COMMIT"))


@pytest.mark.parametrize(
    "statements",
    [
        [SLOW_COMMIT, "/* done */ end"],
        [SLOW_COMMIT, "COMMIT AND CHAIN"],
        [f"{SLOW_COMMIT}; COMMIT"],
        ["ROLLBACK", SLOW_COMMIT],
        [f"ABORT; {SLOW_COMMIT}"],
    ],
    ids=["END", "AND CHAIN", "one text", "after ROLLBACK", "after ABORT in one text"],
)
def test_sql_that_commits_marks_first(t: Trial, statements: list[str]) -> None:
    expect_mark_before_the_commit(t, through("exec", *statements))


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT '; COMMIT' -- ; COMMIT",
        "SAVEPOINT a; ROLLBACK WORK TO a; RELEASE a",
        "PREPARE plan AS SELECT; DEALLOCATE plan",
        "ROLLBACK",
    ],
)
def test_sql_that_commits_nothing_lets_the_retry_run(t: Trial, statement: str) -> None:
    expect_fresh(post(t, script(through("exec", insert("undone"), statement), THROW)), 500)
    expect_fresh(post(t))
    t.expect_effects("order")


def test_commit_as_sql_after_an_error_lets_the_retry_run(t: Trial) -> None:
    failed = action("catch", "SELECT 1 / 0")
    work = action("through", "exec_params", write("undone"), failed, sql("COMMIT"))
    expect_fresh(post(t, script(work, THROW)), 500)
    expect_fresh(post(t))
    t.expect_effects("order")


def test_commit_as_sql_commits_nothing_after_a_takeover(t: Trial) -> None:
    slow = through("exec", WAIT_AT_GATE, insert("slow"), "COMMIT")
    with t.closed_gate():
        call = t.start(script(block("ignore", slow)), "/own")
        t.wait_at_gate()
        let_takeover_time_pass(t)
        expect_fresh(post(t))
    assert call.response().is_in_progress
    t.expect_effects("order")


def test_commit_as_sql_through_a_base_class_marks_first_or_is_reported(t: Trial, log: Path) -> None:
    work = block("commit", sql(SLOW_COMMIT), sql("COMMIT"))
    if major_version(t) < 7:  # later versions have no virtual function for a statement
        expect_mark_before_the_commit(t, work)
    else:
        expect_fresh(t.post(script(work), "/own_secret"))
        assert "call mark_effect() first" in log.read_text()


@contextlib.contextmanager
def returning_no_row(t: Trial, function: str) -> Iterator[None]:
    """Replaces one of our SQL functions with one that does nothing."""
    definition = t.value(
        """SELECT format('CREATE FUNCTION %%s(%%s) RETURNS SETOF %%s LANGUAGE sql AS %%L',
             proname, pg_get_function_arguments(oid), pg_get_function_result(oid),
             'SELECT * FROM replaced(NULL' || repeat(', NULL', pronargs - 1) || ') WHERE false')
           FROM pg_proc WHERE proname = %s""",
        function,
    )
    t.execute(f"ALTER FUNCTION {function} RENAME TO replaced; {definition}")
    try:
        yield
    finally:
        t.execute(f"DROP FUNCTION {function}")
        t.execute(f"ALTER FUNCTION replaced RENAME TO {function}")


def test_function_that_returns_no_row_gets_a_500(t: Trial) -> None:
    for name, route in (("open", "/plain"), ("open", "/own"), ("close", "/plain")):
        with returning_no_row(t, f"idempotency_{name}"):
            expect_fresh(t.post(ORDER, route), 500)
        t.expect_nothing_committed()


def test_mark_that_returns_no_row_does_not_end_the_service(t: Trial) -> None:
    with returning_no_row(t, "idempotency_mark"):
        first = post(t)
    expect_replay(post(t), first)


@pytest.mark.parametrize(
    "needs_mark",
    [MARK, block("pqxx_work", write()), block("commit", write(), sql("SET TRANSACTION READ ONLY"))],
    ids=["mark_effect", "pqxx::work", "read-only"],
)
def test_handlers_that_hold_the_whole_pool_can_mark(t: Trial, needs_mark: Action) -> None:
    handler = script(action("hold"), GATE, needs_mark)
    with t.closed_gate():
        calls = []
        for count in range(1, POOL_SIZE + 1):
            calls.append(t.start(handler, "/own", key=new_key()))
            t.wait_at_gate(count)
    assert [call.response().status for call in calls] == [201] * POOL_SIZE


@pytest.mark.parametrize("statement", ["SET LOCAL ROLE clerk", "SET LOCAL search_path = ''"])
def test_mark_does_not_disturb_a_transaction(t: Trial, statement: str) -> None:
    expect_fresh(post(t, script(block("commit", write(), sql(statement)), status=502)), 502)
    t.expect_effects("order")
    expect_retry_not_to_run(t)


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_parallel_transactions_commit_under_stricter_isolation(t: Trial, level: str) -> None:
    isolation = sql(f"SET TRANSACTION ISOLATION LEVEL {level}")
    inner = block("second", isolation, write("inner"))
    expect_fresh(post(t, script(block("commit", isolation, write("outer"), inner))))
    t.expect_effects("inner", "outer")


def test_deferred_constraint_fails_the_commit_and_leaves_no_mark(t: Trial) -> None:
    post(t, script(block("ignore", block("commit", ORPHAN)), THROW))
    assert t.stored("response_status") == UNMARKED
    [error] = post(t, script(block("note", block("commit", ORPHAN)))).json()
    assert "foreign_key_violation" in error


# --- Time.


def test_running_attempt_outlives_a_short_ttl(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(GATE, write()), "/own_short")
        t.wait_at_gate()
        is_over = "clock_timestamp() > created_at + interval '1 second'"
        t.wait_until(lambda: t.stored(is_over), "the end of the ttl")
        assert t.post(ORDER, "/own_short").is_in_progress
    expect_fresh(call.response())
    t.expect_effects("order")


def test_slow_pqxx_work_commits_nothing_after_a_takeover(t: Trial) -> None:
    slow = block("pqxx_work", write("slow"))
    with t.closed_gate():
        call = t.start(script(GATE, block("ignore", slow), hook()), "/own")
        t.wait_at_gate()
        let_takeover_time_pass(t)
        retry = post(t)
        expect_fresh(retry)
    assert call.response().is_in_progress
    expect_replay(post(t), retry)
    t.expect_effects("order")


def test_work_after_a_401_commits(t: Trial) -> None:
    expect_fresh(post(t, script(block("later", block("ignore", write("late"))), status=401)), 401)
    t.wait_until(lambda: t.post(route="/lent").body == b"0", "the end of the late work")
    t.expect_effects("late")


# --- A database that is gone.


def test_retry_runs_after_an_outage(t: Trial) -> None:
    with contextlib.ExitStack() as until_response:
        with t.closed_gate():
            call = t.start(script(GATE_WITHOUT_POOL, write()), "/own")
            t.wait_at_gate()
            until_response.enter_context(outage(t))
        assert call.response().status == 500
        assert t.post(ORDER, "/own", key=new_key()).status == 503
    expect_fresh(t.start(ORDER, "/own").final_response())
    t.expect_effects("order")


def test_response_is_stored_in_the_background_after_an_outage(t: Trial) -> None:
    with contextlib.ExitStack() as until_response:
        with t.closed_gate():
            call = t.start(script(write(), GATE_WITHOUT_POOL), "/own")
            t.wait_at_gate()
            until_response.enter_context(outage(t))
        first = call.response()
    expect_fresh(first)
    expect_replay(t.start(ORDER, "/own").final_response(), first)
    t.expect_effects("order")


def test_lost_reply_to_claim_or_close_is_not_noticed(t: Trial, proxy: Proxy) -> None:
    handler = script(hook(), body=b'{"id":1}')
    t.post(script(), "/own", key=new_key())  # it opens a connection
    proxy.watch()
    t.post(script(), "/own", key=new_key())
    for cut_at in list(cuts_in(proxy.kinds)):
        t.key = new_key()
        t.value("WITH deleted AS (DELETE FROM conformance.effects) SELECT 1")
        proxy.watch(cut_at)
        first = post(t, handler)
        assert proxy.has_cut
        expect_fresh(first)
        assert first.json() == {"id": 1}
        expect_replay(post(t), first)
        t.expect_effects("hook")


def test_random_handlers_behind_pgbouncer(log: Path) -> None:
    folder = Path(os.environ["SERVICE"]).with_name("pgbouncer")
    pgbouncer = "tests/support/pgbouncer.sh"
    start = [pgbouncer, "start", str(folder), f"host={os.environ['PGHOST']}"]
    conninfo = subprocess.run(start, check=True, capture_output=True, text=True).stdout.strip()
    try:
        with running_service(conninfo, log) as service:
            compare_random_handlers(Trial(service), PROGRAMS // 10)
    finally:
        subprocess.run([pgbouncer, "stop", str(folder)], check=True)


# --- Responses.


def test_response_that_is_too_long_is_sent_once(t: Trial) -> None:
    configure = "SELECT idempotency_configure('response_limit', %s)"
    t.value(configure, "1kB")
    try:
        with outage(t):  # new connections read the setting
            pass
        body = os.urandom(1500)  # the limit counts the stored bytes, so these must not compress
        first = t.start(script(write(), headers=HTML, body=body), "/own").response()
    finally:
        t.value(configure, "64MB")
    assert (first.status, len(first.body)) == (201, 1500)
    expect_retry_not_to_run(t, "response_not_kept")


def test_streamed_response_is_sent_once(t: Trial) -> None:
    first = t.post(script(write(), headers=[]), "/own_stream")
    assert (first.status, first.body) == (201, b"A")
    retry = t.post(ORDER, "/own_stream")
    expect_problem(retry, 409, "response_not_kept")
    assert retry.json()["first_status"] == 201


def test_hooks_run_only_for_work_that_has_committed(t: Trial) -> None:
    lost = block("rollback", sql(insert("lost")), hook("lost"))
    first = post(t, script(lost, block("commit", write(), hook())))
    expect_replay(post(t), first)
    t.expect_effects("order", "hook")


def test_request_without_a_key_is_left_alone(t: Trial) -> None:
    response = t.post(script(MARK, block("pqxx_work", write()), status=409), "/own", key="")
    assert (response.status, response.header("Correlation-Id")) == (409, None)
    t.expect_effects("order")


@pytest.mark.parametrize("rules, effects", [("own", ["order"]), ("plain", [])])
def test_function_chooses_the_rules_of_a_request(t: Trial, rules: str, effects: list[str]) -> None:
    t.post(script(write(), status=409), "/chosen", headers=[("Rules", rules)])
    t.expect_effects(*effects)
