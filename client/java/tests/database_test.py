"""What the filter sends to PostgreSQL, and what it does while PostgreSQL is away."""

import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from java_services import Service, conformance_service
from proxy import Fate
from rules.own_commits import OWN, claim_in_another_process, make_attempt_older, retry
from rules.requests import FORM, upload
from script import GATE, ORDER, script
from trial import Trial, expect_fresh, expect_problem, expect_replay, new_key


@pytest.fixture(name="service", scope="module")
def running_service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    with conformance_service(tmp_path_factory.mktemp("service")) as service:
        yield service


@pytest.fixture(name="t")
def trial(service: Service) -> Iterator[Trial]:
    """The filter has found its schema and has a connection when the test begins."""
    with service.trial() as t:
        service.proxy.come_back()
        t.wait_until(lambda: t.post(script(), OWN, key=new_key()).status == 201, "a connection")
        yield t


@pytest.mark.parametrize(
    ("content_type", "body"),
    [
        ("application/json", b""),
        (FORM, b"a=private"),
        upload("first", b"private"),
        ("text/xml", b"<private/>"),
        ("application/json", b'["private"]'),
    ],
)
def test_request_takes_two_statements_without_its_body(
    service: Service, t: Trial, content_type: str, body: bytes
) -> None:
    service.proxy.watch()
    expect_fresh(t.post(script(), OWN, content_type=content_type, body=body))
    sent = [request for request in service.proxy.sent if b"idempotency_" in request]
    assert len(sent) == 2
    assert not any(b"private" in request for request in service.proxy.sent)
    assert not any(b"BEGIN" in request for request in service.proxy.sent)


def test_key_whose_claim_had_no_reply_is_freed_after_the_outage(service: Service, t: Trial) -> None:
    service.proxy.once("idempotency_open(", Fate.LOSE_REPLY, then_down=True)
    expect_problem(t.post(ORDER, OWN), 503, "service_unavailable")
    assert t.stored("state") == "in_progress"
    service.proxy.come_back()
    t.wait_until(lambda: t.stored("state") != "in_progress", "the free key")
    expect_fresh(retry(t))
    t.expect_effects("retry")


def test_all_keys_of_an_outage_share_one_thread(service: Service, t: Trial) -> None:
    def lose_each_close(request: bytes) -> Fate:
        return Fate.LOSE_REQUEST if b"idempotency_close(" in request else Fate.PASS

    with t.closed_gate():
        calls = [t.start(script(GATE), OWN, key=key) for key in (t.key, new_key(), new_key())]
        t.wait_at_gate(len(calls))
        service.proxy.fate_of = lose_each_close
    for call in calls:
        expect_fresh(call.response())
    assert service.threads().count('"pg-idempotency"') == 1
    service.proxy.come_back()
    query = "SELECT bool_and(state = 'completed') FROM idempotency_keys WHERE principal_id = %s"
    t.wait_until(lambda: t.value(query, t.user), "all closes")


def test_retry_does_not_wait_for_an_attempt_from_before_the_start(tmp_path: Path) -> None:
    with conformance_service(tmp_path) as service, service.trial() as t:
        claim_in_another_process(t)
        make_attempt_older(t, "4 min")
        t.execute("ALTER ROLE service SET idempotency.wait_timeout = '1h'")
        try:
            expect_problem(t.post(ORDER, OWN), 409, "request_in_progress")
        finally:
            t.execute("ALTER ROLE service RESET idempotency.wait_timeout")


def test_claim_may_wait_longer_than_the_socket_timeout(tmp_path: Path) -> None:
    with conformance_service(tmp_path, APPLICATION_TIMEOUT="2") as service, service.trial() as t:
        t.execute("ALTER ROLE service SET lock_timeout = '1min'")
        try:
            t.wait_until(lambda: t.post(script(), OWN).status == 201, "a stored response")
            with psycopg.connect(dbname="test") as rival:
                rival.execute("LOCK idempotency_keys")
                call = t.start(script(), OWN)
                t.wait_until(lambda: t.waiting("relation"), "the waiting claim")
                earlier_lines = len(t.log_lines())
                time.sleep(3)
            assert call.response().is_replay
            assert not any("did not reply" in line for line in t.log_lines()[earlier_lines:])
        finally:
            t.execute("ALTER ROLE service RESET lock_timeout")


def test_close_behind_a_lock_leaves_no_backends(tmp_path: Path) -> None:
    with conformance_service(tmp_path, APPLICATION_TIMEOUT="2") as service, service.trial() as t:
        t.wait_until(lambda: t.post(script(), OWN, key=new_key()).status == 201, "a connection")
        with psycopg.connect(dbname="test") as rival:
            with t.closed_gate():
                call = t.start(script(GATE), OWN)
                t.wait_at_gate()
                rival.execute("LOCK idempotency_keys")
            call.response()
            t.wait_until(lambda: not t.waiting("relation"), "a pause between two tries")
        t.wait_until(lambda: not t.post(script(), OWN).is_in_progress, "the close")


def test_database_without_the_functions_gives_500_and_advice(tmp_path: Path) -> None:
    with conformance_service(tmp_path, PGDATABASE="postgres") as service, service.trial() as t:
        expect_problem(t.post(script(), OWN), 500, "internal_error")
        assert "Install pg_idempotency" in service.log.read_text()


def test_request_and_its_retry_have_their_events(t: Trial) -> None:
    earlier_lines = len(t.log_lines())
    first = t.post(ORDER, OWN)
    expect_replay(t.post(ORDER, OWN), first)
    lines = [line for line in t.log_lines()[earlier_lines:] if "conformance event" in line]
    events = [line.split(": ")[1].strip() for line in lines]
    assert events[-3:] == ["started 0", "stored 201", "replayed 201"]


def test_each_tenant_has_its_own_keys(t: Trial) -> None:
    for headers in [], [("Tenant", "north")], [("Tenant", "")]:
        first = t.post(script(), OWN, headers=headers)
        expect_fresh(first)
        expect_replay(t.post(script(), OWN, headers=headers), first)
    empty_tenant = t.value("SELECT idempotency_key('user', '')::text")
    expect_replay(t.post(script(), OWN, headers=[("Tenant", empty_tenant)]), first)


def test_only_the_extension_reads_arguments_with_its_own_function(t: Trial) -> None:
    expect_fresh(t.post(script(), OWN))
    is_extension = t.value("SELECT EXISTS (SELECT FROM pg_extension WHERE extname ~ 'idempotency')")
    uses_function = t.value("""SELECT bool_and(query ~ 'idempotency_jsonb') FROM pg_stat_activity
        WHERE query ~ 'idempotency_close' AND pid <> pg_backend_pid()""")
    assert uses_function is is_extension


def test_crash_of_another_process_costs_one_wait(service: Service, t: Trial) -> None:
    claim_in_another_process(t)
    other_key, t.key = t.key, new_key()
    claim_in_another_process(t)
    for _ in range(2):  # the second retry is certain to meet an attempt older than the wait limit
        expect_problem(t.post(ORDER, OWN), 409, "request_in_progress")
    service.proxy.watch()
    expect_problem(t.post(ORDER, OWN, key=other_key), 409, "request_in_progress")
    assert sum(b"idempotency_open(" in request for request in service.proxy.sent) == 1
