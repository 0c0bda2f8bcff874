"""What is special about own commits on Drogon. The conformance program has the rest."""

import contextlib
import socket
from collections.abc import Callable, Iterator
from typing import Literal

from client import Response
from proxy import LOSE_END, LOSE_REPLY
from rules.bookkeeping import AUDIT
from rules.log import lines_with, the_line_with
from script import AS_VISITOR, GATE, THROW, action, commit, in_attempts, insert, notice, script
from script import sql, write
from trial import Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

TESTS: list[Callable[[Trial], None]] = []
OWN = "/own"
SERIALIZABLE = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"


def test(function: Callable[[Trial], None]) -> Callable[[Trial], None]:
    TESTS.append(function)
    return function


def expect_stream_is_sent_once(t: Trial, route: str) -> None:
    first = t.post(route=route)
    expect((first.status, first.body), (200, b"receipt"), "response")
    expect_problem(t.post(route=route), 409, "response_not_kept")
    t.expect_effects("order")


@test
def stream_is_sent_once_with_own_commits(t: Trial) -> None:
    expect_stream_is_sent_once(t, "/own_stream")


@test
def file_or_stream_keeps_its_custom_status(t: Trial) -> None:
    def post(body: str, status: int) -> Response:
        return t.post(route="/own_custom", headers=[("Body", body), ("Custom-Status", str(status))])

    for body in ("file", "stream"):
        t.key = new_key()
        expect_fresh(post(body, 429), 429)
        expect_fresh(post(body, 299), 299)
        retry = post(body, 299)
        expect_problem(retry, 409, "response_not_kept")
        expect(retry.json()["first_status"], 299, f"first status of the {body}")


@test
def stream_has_no_chunks_in_http_1_0(t: Trial) -> None:
    request = f"POST /own_stream HTTP/1.0\r\nIdempotency-Key: {t.key}\r\nUser: {t.user}\r\n\r\n"
    host, port = t.address.split(":")
    with socket.create_connection((host, int(port)), timeout=30) as client:
        client.sendall(request.encode())
        head, _, body = client.makefile("rb").read().partition(b"\r\n\r\n")
    expect((b"chunked" in head, body), (False, b"receipt"), "chunks, body")


@test
def blocking_calls_mark(t: Trial) -> None:
    expect_fresh(t.post(route="/own_blocking"), 500)
    expect_problem(t.post(route="/own_blocking"), 409, "outcome_unknown")
    t.expect_effects("transaction", "statement")


@test
def mark_effect_takes_a_callback(t: Trial) -> None:
    for key in ("", t.key):
        expect_fresh(t.post(route="/own_effect", key=key), 502)
    expect_problem(t.post(route="/own_effect"), 409, "outcome_unknown")


@test
def commit_behind_a_redirect_marks(t: Trial) -> None:
    redirect = [("Location", "/orders/1")]
    for work in (action("commit", "drop", write()), action("send", insert("order"))):
        key = new_key()
        expect_fresh(t.post(script(work, status=303, headers=redirect), OWN, key=key), 303)
        expect(t.post(route=OWN, key=key).is_replay, True, "replay")
        expect(t.take_effects(), ["order"], "effects")


@test
def transaction_that_stays_open_does_not_hold_the_response(t: Trial) -> None:
    with t.closed_gate():
        expect_fresh(t.post(route="/own_open"), 303)
        expect(t.post(route="/own_open").is_replay, True, "replay")
    t.wait_until(lambda: t.effects() == ["order"], "the commit")


@test
def handler_that_drops_its_callback_frees_the_key(t: Trial) -> None:
    for _ in range(2):
        expect_fresh(t.post(route="/own_silent"), 500)


@test
def mark_does_not_disturb_a_role_or_an_isolation_level(t: Trial) -> None:
    # The snapshot of the transaction is older than the mark of the write beside it.
    isolated = [sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"), write()]
    for actions in (
        [sql("SET LOCAL ROLE pg_monitor"), write()],
        isolated,
        [*isolated, action("beside", insert("beside"))],
    ):
        key = new_key()
        expect_fresh(t.post(script(commit(*actions), status=500), OWN, key=key), 500)
        expect_problem(t.post(route=OWN, key=key), 409, "outcome_unknown")
        expect(t.take_effects().count("order"), 1, "orders")


@test
def serialization_failure_lets_the_retry_run_under_any_role(t: Trial) -> None:
    read = "SELECT count(*) FROM conformance.effects"
    for role in ([], [AS_VISITOR]):
        t.key = new_key()
        with t.closed_gate():
            call = t.start(script(commit(sql(SERIALIZABLE), *role, sql(read), write(), GATE)), OWN)
            t.wait_at_gate()
            for statement in SERIALIZABLE, read, insert("rival"):
                t.rival.execute(statement)
            t.rival.commit()
        expect_fresh(call.response(), 500)
        expect_fresh(t.post(script(write()), OWN))
        expect(t.take_effects(), ["order", "rival"], "effects")


@test
def parallel_transactions_commit_under_stricter_isolation(t: Trial) -> None:
    """The slow mark of one transaction is still open when the other one wants to commit."""
    with t.trigger_on_key("mark", "SELECT pg_sleep(0.2)"):
        for level in ("REPEATABLE READ", "SERIALIZABLE"):
            headers = [("Isolation", level)]
            expect_fresh(t.post(route="/own_parallel", key=new_key(), headers=headers))
            expect(t.take_effects(), ["order", "order"], "effects")


def commit_runs_under_the_role_of_the_handler(t: Trial) -> None:
    """Only the commit fills a held cursor, which then stays in the session."""
    check = "SELECT 1 / (current_user <> session_user)::integer"
    cursor = f"DECLARE held CURSOR WITH HOLD FOR {in_attempts(1, check)}"
    handler = script(commit(AS_VISITOR, write(), sql(cursor)))
    expect_fresh(t.post(handler, OWN))
    t.expect_attempts(1)


@test
def bookkeeping_does_not_mark_under_a_role_or_an_isolation_level(t: Trial) -> None:
    for setting in (AS_VISITOR, sql(SERIALIZABLE)):
        t.key = new_key()
        expect_fresh(t.post(script(commit(setting, AUDIT), THROW), OWN), 500)
        expect_fresh(t.post(route=OWN))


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


@test
def function_that_returns_no_row_gets_a_500(t: Trial) -> None:
    for name, route in (("open", "/plain"), ("open", OWN), ("close", "/plain")):
        with returning_no_row(t, f"idempotency_{name}"):
            expect_fresh(t.post(route=route), 500)
        t.expect_nothing_committed()


@test
def mark_that_returns_no_row_does_not_end_the_service(t: Trial) -> None:
    with returning_no_row(t, "idempotency_mark"):
        first = t.post(script(write()), OWN)
    expect_replay(t.post(route=OWN), first)


@test
def notification_in_a_transaction_marks(t: Trial) -> None:
    expect_fresh(t.post(script(commit(sql("NOTIFY conformance")), THROW), OWN), 500)
    expect_problem(t.post(route=OWN), 409, "outcome_unknown")


@test
def notification_beside_bookkeeping_marks(t: Trial) -> None:
    expect_fresh(t.post(script(commit(AUDIT, sql("NOTIFY conformance")), THROW), OWN), 500)
    expect_problem(t.post(route=OWN), 409, "outcome_unknown")


@test
def error_that_is_stored_after_any_failed_statement_is_logged(t: Trial) -> None:
    first = t.post(script(action("catch", "SELECT 1 / 0"), write(), status=422), OWN)
    expect_replay(t.post(route=OWN), first)
    the_line_with(t, OWN, "may have been a temporary database error")


@test
def stored_refusal_of_a_filter_is_not_logged_as_a_database_error(t: Trial) -> None:
    first = t.post(route="/own_filtered")
    expect_fresh(first, 422)
    expect_replay(t.post(route="/own_filtered"), first)
    expect(lines_with(t, "/own_filtered", "database error"), [], "lines")


@test
def statements_keep_their_order_behind_a_mark(t: Trial) -> None:
    sent = [action("send", text) for text in ("ROLLBACK AND CHAIN", insert("second"))]
    expect_fresh(t.post(script(commit(write("undone"), *sent)), OWN))
    t.expect_effects("second")


@test
def handler_goes_on_after_a_failed_statement(t: Trial) -> None:
    expect_fresh(t.post(script(action("catch", "SELECT 1 / 0"), write()), OWN))
    t.expect_effects("order")


@test
def marks_leave_no_prepared_statement_per_request(t: Trial) -> None:
    query = "SELECT count(*) FROM pg_prepared_statements WHERE statement ~ 'idempotency_[m]ark'"
    for _ in range(10):
        response = t.post(script(write(), action("query", query)), OWN, key=new_key())
        expect(int(response.json()[0]) <= 1, True, f"at most one mark in {response}")


def expect_lost_reply_is_harmless(
    t: Trial, moment: Literal["claim", "close"], loss: str = LOSE_REPLY
) -> None:
    """The conformance program cuts at the end of a transaction, which comes after our commit."""
    with t.trigger_on_key(moment, in_attempts(1, notice(loss))):
        first = t.post(script(write()), OWN)
        # Drogon's pool can give the lost connection to a handler twice: before it notices the loss,
        # and again if it was just taking the connection back. Each time the key has to be free.
        for _ in range(2):
            if moment == "claim" and first.status == 500:
                t.expect_effects()
                first = t.post(script(write()), OWN)
        expect_fresh(first)
    expect_replay(t.post(route=OWN), first)
    t.expect_effects("order")


def claim_survives_a_lost_reply_to_its_commit(t: Trial) -> None:
    expect_lost_reply_is_harmless(t, "claim")


def claim_survives_a_lost_end_of_its_transaction(t: Trial) -> None:
    expect_lost_reply_is_harmless(t, "claim", LOSE_END)


def close_survives_a_lost_reply_to_its_commit(t: Trial) -> None:
    expect_lost_reply_is_harmless(t, "close")
