"""What is special about Drogon.

The server's messages are German, so no test can pass by reading one.
"""

import contextlib
from collections.abc import Callable, Iterator

from client import Call
from script import (
    GATE,
    Action,
    action,
    commit,
    failure,
    hook,
    insert,
    script,
    sql,
    write,
)
from trial import POOL_SIZE, Trial, expect, expect_fresh, expect_replay, new_key

TESTS: list[Callable[[Trial], None]] = []


def test(function: Callable[[Trial], None]) -> Callable[[Trial], None]:
    TESTS.append(function)
    return function


def expect_refusal(t: Trial, *actions: Action) -> None:
    response = t.post(script(write(), *actions))
    expect((response.status, response.json()["code"]), (500, "internal_error"), "response")
    t.expect_nothing_committed()


def wait_for_effects(t: Trial, *names: str) -> None:
    t.wait_until(lambda: t.effects() == sorted(names), f"the effects {names}")


@test
def request_without_a_key_has_no_transaction(t: Trial) -> None:
    expect_fresh(t.post(script(write(), hook(), status=404), key=""), 404)
    wait_for_effects(t, "order", "hook")


@test
def event_loop_is_free_while_requests_wait(t: Trial) -> None:
    with t.closed_gate():
        calls = [t.start(script(GATE), key=new_key()) for _ in range(2 * POOL_SIZE)]
        t.wait_at_gate(POOL_SIZE)
        expect_fresh(t.post(route="/health", key=""), 200)
    for call in calls:
        expect_fresh(call.response())


@test
def handler_commits_after_its_client_has_hung_up(t: Trial) -> None:
    with t.closed_gate():
        call = t.start(script(write(), GATE, write("after")))
        t.wait_at_gate()
        call.close()
    expect(t.start().final_response().is_replay, True, "replay")
    t.expect_effects("order", "after")


@test
def redirect_commits_without_an_option(t: Trial) -> None:
    handler = script(write(), status=303, headers=[("Location", "/orders/1")], body=b"")
    expect_fresh(t.post(handler), 303)
    t.expect_effects("order")


@test
def error_response_after_a_failed_statement_leaves_the_key_free(t: Trial) -> None:
    for sqlstate in ("23505", "40001", "40P01", "55P03", "57014"):
        expect_fresh(t.post(script(write(), action("catch", failure(sqlstate)), status=409)), 409)
        t.expect_nothing_committed()
    expect_fresh(t.post())


@test
def victim_of_a_deadlock_can_retry(t: Trial) -> None:
    left, right = (f"SELECT pg_advisory_xact_lock({number})" for number in (1, 2))
    keys = [new_key(), new_key()]
    with t.closed_gate():
        calls = [
            t.start(script(write(), sql(first), GATE, sql(second)), key=key)
            for key, (first, second) in zip(keys, [(left, right), (right, left)])
        ]
        t.wait_at_gate(2)
    expect(sorted(call.response().status for call in calls), [201, 500], "statuses")
    expect([t.post(key=key).status for key in keys], [201, 201], "statuses of the retries")
    t.expect_effects("order", "order")


@test
def success_after_a_failed_statement_is_refused(t: Trial) -> None:
    expect_refusal(t, action("catch", failure("23505")))


@test
def statement_after_a_failed_one_is_refused(t: Trial) -> None:
    handler = script(action("catch", failure("23505")), action("catch", "SELECT"), status=404)
    expect_fresh(t.post(handler), 500)


@test
def rollback_that_would_take_other_work_along_is_refused(t: Trial) -> None:
    expect_refusal(t, action("rollback", "", write(), action("outside", "", write())))


@test
def transaction_control_in_sql_is_refused(t: Trial) -> None:
    for text in ("BEGIN", "; End", "/* a /* b */ c */ commit", "-- a\nROLLBACK AND CHAIN", "ABORT"):
        expect_refusal(t, action("catch", text))


@test
def advisory_lock_of_the_session_is_refused(t: Trial) -> None:
    for call in ("pg_try_advisory_lock(1)", 'pg_catalog."pg_advisory_lock_shared" (1)'):
        expect_refusal(t, sql(f"SELECT {call}"))
    expect_refusal(t, sql("DO $$ BEGIN PERFORM PG_ADVISORY_LOCK/**/(1); END $$"))


@test
def name_that_contains_that_of_a_function_is_no_call(t: Trial) -> None:
    for name in ("asset_config", "set_configs", "advisory_lock", "my_pg_advisory_lock"):
        read = sql(f"SELECT FROM (SELECT 1) AS {name} (id)")
        expect_fresh(t.post(script(commit(read), write()), key=new_key()))
    for name in ("set_config", "pg_advisory_lock"):
        expect_fresh(t.post(script(commit(write(name)), write()), key=new_key()))


@test
def setting_cannot_outlast_its_transaction(t: Trial) -> None:
    setting = action("commit", "", sql("SET LOCAL app.shop = 'north'"), write())
    expect_refusal(t, setting, write())
    expect_refusal(t, commit(sql("SELECT pg_catalog.Set_Config ('app.shop', '', true)")), write())
    expect_fresh(t.post(script(setting)))


@test
def transaction_cannot_go_on_without_its_role(t: Trial) -> None:
    role = sql("SET LOCAL ROLE pg_monitor")
    expect_refusal(t, commit(role, action("outside", "", write()), write()))


@test
def settings_of_the_last_transaction_do_not_stop_our_statements(t: Trial) -> None:
    # The role has no privileges on the keys.
    settings = sql("SET LOCAL ROLE pg_monitor"), sql("SELECT set_config('app.shop', 'north', true)")
    undone = action("rollback", "", write("undone"), *settings)
    last = action("commit", "wait", *settings, write(), sql("SET TRANSACTION READ ONLY"))
    expect_fresh(t.post(script(undone, last)))
    t.expect_effects("order")


@test
def setting_outside_of_a_transaction_lasts_for_the_request(t: Trial) -> None:
    # The role has no privileges on the keys.
    settings = sql("SET LOCAL ROLE pg_monitor"), sql("SELECT set_config('app.shop', 'north', true)")
    read = action(
        "query", "SELECT concat(current_setting('role'), current_setting('app.shop', true))"
    )
    response = t.post(script(*settings, action("commit", "wait", write()), read))
    expect((response.status, response.json()), (201, ["committed", "pg_monitornorth"]), "response")
    t.expect_effects("order")
    for _ in range(POOL_SIZE):
        expect(t.post(script(read), key="").json(), ["none"], "settings in the pool")


@test
def stream_is_refused(t: Trial) -> None:
    expect_fresh(t.post(route="/stream"), 500)
    t.expect_nothing_committed()


@test
def steps_are_refused(t: Trial) -> None:
    expect_fresh(t.post(route="/steps"), 500)
    t.expect_attempts(0)


@test
def exception_of_describe_gets_500(t: Trial) -> None:
    expect_fresh(t.post(headers=[("Throw", "yes")]), 500)
    t.expect_attempts(0)


@test
def exception_of_the_handler_goes_to_the_exception_handler(t: Trial) -> None:
    expect_fresh(t.post(script(write(), action("throw_status", "422"))), 422)
    t.expect_effects()


@test
def exception_of_the_sender_goes_to_the_exception_handler(t: Trial) -> None:
    expect_fresh(t.post(user="banned"), 403)
    t.expect_attempts(0)


@test
def advices_change_the_json_of_a_response_once(t: Trial) -> None:
    for key in ("", t.key, t.key):
        response = t.post(route="/commit-callback", key=key, headers=[("Advices", "yes")])
        expect(response.json(), {"after_handler": 1, "before_sending": 1}, "body")


@test
def client_has_the_type_and_the_connection_string_of_the_pool(t: Trial) -> None:
    expect_fresh(t.post(route="/client"))


@test
def refusal_of_a_filter_is_not_stored(t: Trial) -> None:
    expect_fresh(t.post(route="/filtered"), 422)
    t.expect_nothing_committed()


@test
def first_of_two_header_lines_counts(t: Trial) -> None:
    first = t.post(headers=[("Idempotency-Key", new_key())])
    expect_replay(t.post(), first)


@test
def handler_can_respond_in_its_commit_callback(t: Trial) -> None:
    first = t.post(route="/commit-callback")
    expect_fresh(first)
    expect_replay(t.post(route="/commit-callback"), first)
    t.expect_effects("order")


@test
def statement_that_is_not_awaited_commits_with_the_request(t: Trial) -> None:
    expect_fresh(
        t.post(script(action("send", "SELECT pg_sleep(0.1)"), action("send", insert("order"))))
    )
    t.expect_effects("order")


@test
def rollback_after_the_response_counts(t: Trial) -> None:
    expect_fresh(t.post(route="/rollback-after-response"))
    t.expect_effects()


@test
def late_work_runs_after_a_success(t: Trial) -> None:
    expect_fresh(t.post(route="/late?status=201"))
    wait_for_effects(t, "statement", "transaction")


@test
def late_work_fails_after_an_error_response(t: Trial) -> None:
    expect_fresh(t.post(route="/late?status=404"), 404)
    wait_for_effects(t, "refused")


@test
def parameters_keep_their_values(t: Trial) -> None:
    values = [t.post(route="/parameters", key=key).json() for key in ("", t.key)]
    expect(values, 2 * [r'(-2,70000,1099511627776,1.5,t,"",,"\\x0061")'], "values")


def only_the_chosen_header_has_the_key(t: Trial) -> None:
    for route in ("/plain", "/own"):
        headers = [("x-request-KEY", new_key())]
        first = t.post(route=route, key="", headers=headers)
        expect_replay(t.post(route=route, key="", headers=headers), first)
        expect_fresh(t.post(route=route))
        expect_fresh(t.post(route=route))


def deadline_ends_a_handler_that_never_responds(t: Trial) -> None:
    expect_fresh(t.post(route="/silent"), 503)
    t.expect_nothing_committed()


def blocking_handler_gets_the_only_connection(t: Trial) -> None:
    t.open_in_another_process("plain")
    keyed = t.start(script(write()))
    t.wait_until(lambda: t.waiting("transactionid") or keyed.has_response(), "the claim")
    expect_fresh(t.post(route="/late?status=201", key=""))  # blocks after its response
    t.rival.rollback()
    expect_fresh(keyed.final_response())
    wait_for_effects(t, "order", "statement", "transaction")


@contextlib.contextmanager
def only_connection_taken(t: Trial) -> Iterator[None]:
    with t.closed_gate():
        call = t.start(script(GATE), key="")
        t.wait_at_gate()
        yield
    call.response()


def queue_up(t: Trial, handler: str, route: str, key: str) -> Call:
    """Returns when the service has read the request,
    because its one thread has read a later one.
    """
    call = t.start(handler, route, key=key)
    expect_fresh(t.post(route="/health", key=""), 200)
    return call


def requests_with_keys_do_not_overtake_a_statement(t: Trial) -> None:
    count = script(action("query", "SELECT count(*) FROM conformance.effects"))
    for route in ("/plain", "/own"):
        with only_connection_taken(t):
            earlier = queue_up(t, script(write()), route, new_key())
            read = queue_up(t, count, "/plain", "")
            later = [queue_up(t, script(write()), route, new_key()) for _ in range(8)]
        for call in (earlier, *later):
            expect_fresh(call.response())
        [seen] = read.response().json()
        expect(int(seen) <= 1, True, f"the read has waited for {seen} writes to {route}")
        expect(len(t.take_effects()), 9, "rows")


def blocking_handler_does_not_wait_for_each_request_with_a_key(t: Trial) -> None:
    """If each of them held the connection for two seconds,
    the last ones would miss their deadline.
    """
    with only_connection_taken(t):
        calls = [queue_up(t, script(write()), "/plain", new_key()) for _ in range(20)]
        calls.append(t.start(route="/late?status=201", key=""))  # it blocks the event loop
    for call in calls:
        expect_fresh(call.response())
    wait_for_effects(t, *20 * ["order"], "statement", "transaction")


def timeout_of_the_pool_ends_each_wait_for_a_connection(t: Trial) -> None:
    with t.closed_gate():
        t.wait_until(lambda: t.post(script(GATE), key="") and t.waiting("advisory"), "the gate")
        calls = [t.start(route=route, key=new_key()) for route in 2 * ["/plain", "/own"]]
        expect([call.response().status for call in calls], 4 * [503], "statuses")
    t.expect_nothing_committed()


@test
def custom_status_is_sent_and_decides_what_is_stored(t: Trial) -> None:
    custom = [("Custom-Status", "yes")]
    expect_fresh(t.post(script(write(), status=599), headers=custom), 599)
    t.expect_nothing_committed()
    first = t.post(script(write(), status=299), "/own", headers=custom)
    expect_fresh(first, 299)
    expect_replay(t.post(route="/own"), first)
    t.expect_effects("order")
