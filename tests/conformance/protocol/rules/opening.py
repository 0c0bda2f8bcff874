"""idempotency_open: each value of next, the members of request, and late retries."""

import json
import uuid

from proxy import FORBIDDEN
from rules import rule, rule_for_both
from script import COUNT, GATE, ORDER, action, failure, in_attempts, script, sql, write
from trial import DAY, Trial, expect, expect_fresh, expect_problem, expect_replay, new_key

PRINCIPAL = "principal_id::text"
VANISHING_USER = "00000000-0000-4000-8000-00000000dead"  # as in setup.sql


@rule()
def first_request_runs(t: Trial) -> None:
    expect_fresh(t.post())
    t.expect_effects("order")
    t.expect_attempts(1)


@rule()
def retry_gets_the_stored_response(t: Trial) -> None:
    first = t.post()
    expect_replay(t.post(), first)
    t.expect_effects("order")
    t.expect_attempts(1)


@rule("optional_key")
def request_without_a_key_is_left_alone(t: Trial) -> None:
    expect_fresh(t.post(key=""))
    expect_fresh(t.post(key=""))
    t.expect_effects("order", "order")


@rule()
def request_without_a_user_claims_no_key(t: Trial) -> None:
    for key in t.key, "no UUID":
        expect(t.post(user="", key=key).status in (201, 401), True, "the status is 201 or 401")
    expect(t.stored(PRINCIPAL), None, "principal")


@rule_for_both("empty_users")
def empty_user_id_is_no_user(t: Trial, route: str) -> None:
    """Otherwise all visitors would be one user, and could get each other's responses."""
    for headers in [("User", "")], [("User", ""), ("Tenant", "shop")], [("Guest", "")]:
        for _ in range(2):
            response = t.post(ORDER, route, user="", headers=headers)
            expect(response.status in (201, 401), True, f"a 201 or 401 in {response}")
            expect(response.is_replay, False, f"replay with {headers}")
    expect(t.value("SELECT count(*) FROM idempotency_keys WHERE key = %s", t.key), 0, "keys")


@rule("required_key")
def missing_key_gets_400_where_it_is_required(t: Trial) -> None:
    expect_problem(t.post(ORDER, "/required", key=""), 400, "validation_failed")
    t.expect_attempts(0)


@rule()
def malformed_key_gets_400(t: Trial) -> None:
    expect_problem(t.post(key='no "UUID" \\'), 400, "validation_failed")
    t.expect_attempts(0)


@rule_for_both("empty_keys")
def empty_key_gets_400(t: Trial, route: str) -> None:
    """The client believes that it has sent a key, so the handler must not run unprotected."""
    response = t.post(ORDER, route, key="", headers=[("Idempotency-Key", "")])
    expect_problem(response, 400, "validation_failed")
    t.expect_attempts(0)


@rule()
def key_that_is_not_ascii_gets_400(t: Trial) -> None:
    expect_problem(t.post(key=t.key + "\xff\xfe"), 400, "validation_failed")


@rule_for_both("proxy")
def key_that_is_far_too_long_does_not_reach_the_database(t: Trial, route: str) -> None:
    t.expect_proxy(route)
    key = t.key.ljust(2000) + FORBIDDEN.decode()
    expect_problem(t.post(ORDER, route, key=key), 400, "validation_failed")
    t.expect_attempts(0)


@rule()
def two_header_lines_get_400(t: Trial) -> None:
    expect_problem(t.post(headers=[("Idempotency-Key", new_key())]), 400, "validation_failed")


@rule()
def quoted_key_is_the_same_key(t: Trial) -> None:
    first = t.post()
    expect_replay(t.post(key=f'"{t.key}"'), first)
    expect_replay(t.post(key=f' \t "{t.key.upper()}" \t'), first)


@rule()
def action_is_stored(t: Trial) -> None:
    t.post()
    expect(t.stored("action"), "conformance.plain", "action")


@rule()
def uuid_of_a_user_is_the_principal(t: Trial) -> None:
    t.post()
    expect(t.stored(PRINCIPAL), t.user, "principal")


@rule()
def other_id_of_a_user_becomes_a_principal(t: Trial) -> None:
    user = f"user-{t.user}"
    expect_fresh(t.post(user=user))
    derived = t.value("SELECT idempotency_key('user', %s)::text", user)
    expect(t.stored(PRINCIPAL), derived, "principal")


@rule()
def users_do_not_share_keys(t: Trial) -> None:
    with t.closed_gate():
        first = t.start(script(write(), GATE))
        t.wait_at_gate()
        expect_fresh(t.post(user=str(uuid.uuid4())))
    expect_fresh(first.response())


@rule("tenant")
def tenant_is_part_of_the_principal(t: Trial) -> None:
    t.post(headers=[("Tenant", "north")])
    derived = t.value("SELECT idempotency_key('user', 'north', %s)::text", t.user)
    expect(t.stored(PRINCIPAL), derived, "principal")


@rule("tenant")
def tenants_do_not_share_keys(t: Trial) -> None:
    with t.closed_gate():
        first = t.start(script(write(), GATE), headers=[("Tenant", "north")])
        t.wait_at_gate()
        expect_fresh(t.post(headers=[("Tenant", "south")]))
    expect_fresh(first.response())


@rule()
def handler_sees_app_principal(t: Trial) -> None:
    response = t.post(script(action("query", "SELECT current_setting('app.principal')")))
    expect(response.json(), [t.user], "app.principal")


@rule("derived_keys")
def derived_key_comes_from_the_claim(t: Trial) -> None:
    response = t.post(script(action("key", "charge")), key=t.key.upper())
    derived = t.value("SELECT idempotency_key(%s, %s, 'charge')::text", t.user, t.key)
    expect(response.json(), [derived], "derived key")


@rule()
def new_user_does_not_wait_for_the_first_request(t: Trial) -> None:
    user = str(uuid.uuid4())
    with t.closed_gate():
        first = t.start(script(write(), GATE), user=user)
        t.wait_at_gate()
        expect_fresh(t.post(user=user, key=new_key()))
    expect_fresh(first.response())


@rule("second_attempt")
def adding_a_principal_is_not_an_attempt(t: Trial) -> None:
    handler = script(sql(in_attempts(3, failure("40001"))), write())
    expect_fresh(t.post(handler, user=str(uuid.uuid4())))
    t.expect_attempts(4)


@rule()
def adding_a_principal_again_is_an_attempt(t: Trial) -> None:
    expect_fresh(t.post(script(write()), user=VANISHING_USER), 503)
    t.expect_attempts(5)


@rule("create_principal")
def unknown_principal_gets_401_if_none_is_created(t: Trial) -> None:
    expect_problem(t.post(ORDER, "/known", user=str(uuid.uuid4())), 401, "unknown_principal")
    expect_fresh(t.post(ORDER, "/known"))


@rule("correlation_id")
def problem_has_the_correlation_id(t: Trial) -> None:
    correlation_id = new_key()
    response = t.post(key="no UUID", headers=[("Correlation-Id", correlation_id)])
    expect(correlation_id in response.json().values(), True, f"the id is in {response}")


@rule("ttl")
def route_has_its_own_ttl(t: Trial) -> None:
    t.post(ORDER, "/ttl")
    days = t.stored("round(extract(epoch FROM expires_at - created_at) / 86400)")
    expect(days, 30, "days that the key lives")


@rule()
def late_retry_gets_410(t: Trial) -> None:
    expect_problem(t.post(key=new_key(age=2 * DAY)), 410, "idempotency_key_expired")
    t.expect_attempts(0)


@rule("ttl")
def retry_is_not_late_within_the_ttl_of_its_route(t: Trial) -> None:
    expect_fresh(t.post(ORDER, "/ttl", key=new_key(age=2 * DAY)))


@rule()
def clock_of_a_client_can_be_behind(t: Trial) -> None:
    expect_fresh(t.post(key=new_key(age=DAY / 2)))


@rule()
def key_from_a_clock_that_is_ahead_lives_longer(t: Trial) -> None:
    t.key = new_key(age=-DAY / 2)
    expect_fresh(t.post())
    expect(t.stored("expires_at > now() + interval '35 hours'"), True, "the key lives longer")


@rule()
def key_from_the_far_future_gets_400(t: Trial) -> None:
    expect_problem(t.post(key=new_key(age=-2 * DAY)), 400, "validation_failed")


@rule()
def retry_waits_for_another_process(t: Trial) -> None:
    claim = t.open_in_another_process("plain")
    retry = t.start()

    def retry_waits() -> bool:
        if retry.has_response():  # on a slow machine, we can miss the whole wait
            expect_problem(retry.response(), 409, "request_in_progress")
            retry.send()
        return t.waiting_for_keys() > 0

    t.wait_until(retry_waits, "a session that waits for the key")
    response = json.dumps({"status": 201, "headers": {"Content-Type": "application/json"}})
    t.rival.execute("SELECT idempotency_close(%s, %s, '[7]')", [claim, response])
    t.rival.commit()
    replay = retry.final_response()
    expect((replay.status, replay.is_replay, replay.body), (201, True, b"[7]"), "replay")


@rule()
def long_wait_for_another_process_gets_409(t: Trial) -> None:
    t.open_in_another_process("plain")
    response = t.post(script(COUNT))
    expect_problem(response, 409, "request_in_progress")
    expect(response.header("Retry-After"), "1", "Retry-After")
    t.expect_attempts(0)
