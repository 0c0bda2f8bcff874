"""The events and log lines that an operator's alerts depend on."""

from __future__ import annotations

import contextlib
import itertools
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from conftest import template
from database import fail_with, new_key, sql
from django.db import connection
from own_commits import Pause, configured, wait_until
from services import Response

import pg_idempotency

both_modes = pytest.mark.parametrize("atomic", [True, False], ids=["atomic", "own commits"])
UNKNOWN = "outcome_unknown"
numbers = itertools.count()


class Events(list):
    def of(self, kind: str) -> list[tuple[int, str]]:
        return [(event.status, event.detail) for event in self if event.kind == kind]

    @property
    def failed_statuses(self) -> list[int]:
        return [status for status, _ in self.of("failed")]


@pytest.fixture
def events(monkeypatch: Any) -> Events:
    seen = Events()
    monkeypatch.setattr(pg_idempotency, "observers", [seen.append])
    return seen


def lines_with(caplog: Any, words: str) -> list[str]:
    ours = (record for record in caplog.records if record.name == "pg_idempotency")
    return [record.getMessage() for record in ours if words in record.getMessage()]


def write_and_fail(context: Any) -> None:
    context.write("refund")
    raise LookupError("after the write")


@contextlib.contextmanager
def failing(operation: str, condition: str = "true") -> Iterator[None]:
    """Makes our statements fail with an error that is not temporary."""
    sql(f"""CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN RAISE ''planned''; END';
        CREATE TRIGGER fail BEFORE {operation} ON idempotency_keys
        FOR EACH ROW WHEN ({condition}) EXECUTE FUNCTION fail()""")
    try:
        yield
    finally:
        sql("DROP FUNCTION fail CASCADE")


def test_form_that_gets_a_page_has_the_code_in_its_event(service: Any, events: Events) -> None:
    service.handle(lambda context: context.write("order") or Response(303, {"Location": "/"}))
    key, form = new_key(), "application/x-www-form-urlencoded"
    pages = [service.post(False, f"idempotency_key={key}&a={a}".encode(), form) for a in "12"]
    assert "html" in pages[1].headers["Content-Type"]
    assert events.of("refused") == [(422, "idempotency_key_reuse")]


def test_409_of_the_package_has_its_code(service: Any, events: Events, monkeypatch: Any) -> None:
    pause, key = Pause(), new_key()
    service.handle(lambda context: pause())

    async def time_is_over(*arguments: object) -> bool:
        return False

    monkeypatch.setattr("pg_idempotency._exchange.turns.Turns.wait_for_turn", time_is_over)
    with pause.during(lambda: service.post(key)):
        assert service.post(key).status == 409
    assert events.of("refused") == [(409, "request_in_progress")]


def test_409_after_waiting_for_another_process_has_its_code(
    start: Any, kind: str, events: Events, monkeypatch: Any
) -> None:
    monkeypatch.setattr("pg_idempotency.django._stores", {})
    with configured("wait_timeout", "50 ms"):
        first, second = start("flask", atomic=False), start(kind, atomic=False)
        pause, key = Pause(), new_key()
        first.handle(lambda context: pause())
        second.handle(lambda context: None)
        with pause.during(lambda: first.post(key)):
            assert second.post(key).status == 409
    assert events.of("refused") == [(409, "request_in_progress")]


def test_refused_step_has_its_code(service: Any, events: Events) -> None:
    @service.handle_in_steps
    def handler(context: Any) -> Response:
        context.step("reserve", lambda: context.write("reserved"))
        return Response(502)

    key = new_key()
    assert [service.post(key, body).status for body in (b"[1]", b"[2]")] == [502, 422]
    assert (events.of("refused"), events.of("failed")) == ([(422, "idempotency_key_reuse")], [])


@both_modes
def test_exception_of_the_handler_is_not_ours(
    start: Any, kind: str, atomic: bool, events: Events, caplog: Any
) -> None:
    service = start(kind, atomic=atomic, routes={"/**": {"temporary_statuses": [500]}})
    service.handle(lambda context: context.execute(fail_with("insufficient_privilege")))
    assert (service.post().status, events.of("failed")) == (500, [])
    assert lines_with(caplog, "GRANT") == []


@pytest.mark.parametrize("cause", ["COMMIT as SQL", "redirect", "stream", "step", "principal"])
def test_request_that_we_end_is_one_failure(
    start: Any, kind: str, cause: str, events: Events, monkeypatch: Any
) -> None:
    monkeypatch.setattr("pg_idempotency._exchange.messages.STREAM_SIZE", 1)
    handlers = {
        "COMMIT as SQL": lambda context: context.execute("COMMIT"),
        "redirect": lambda context: context.write("order") or Response(307, {"Location": "/"}),
        "stream": lambda context: Response(201, text=[b"one", b"two"]),
        "step": lambda context: context.step("reserve", list),
    }
    service = start(kind, principal=lambda request: object() if cause == "principal" else "someone")
    service.handle(handlers.get(cause))
    assert (service.post().status, events.failed_statuses) == (500, [500])


@both_modes
def test_missing_installation_is_one_failure(
    start: Any, kind: str, atomic: bool, events: Events
) -> None:
    service = start(kind, atomic=atomic)
    service.handle(lambda context: None)
    sql("ALTER FUNCTION idempotency_open RENAME TO renamed")
    try:
        assert (service.post().status, events.failed_statuses) == (500, [500])
    finally:
        sql("ALTER FUNCTION renamed RENAME TO idempotency_open")


def test_failed_claim_of_a_step_is_one_failure_without_the_key(
    service: Any, events: Events
) -> None:
    service.handle_in_steps(lambda context: context.step("reserve", lambda: None))
    with failing("INSERT", "NEW.action LIKE '%reserve%'"):
        assert (service.post().status, events.of("failed")) == (500, [(500, "P0001: planned")])


def test_failed_mark_is_one_failure(start: Any, kind: str, events: Events) -> None:
    service = start(kind, atomic=False)
    service.handle(lambda context: context.mark_effect())
    with failing("UPDATE", "NEW.response_status = 101"):
        assert (service.post().status, events.of("failed")) == (500, [(500, "P0001: planned")])


def test_unknown_outcome_is_reported_at_once(
    start: Any, kind: str, events: Events, caplog: Any
) -> None:
    service = start(kind, principal=lambda request: 42, tenant=lambda _: "north", atomic=False)
    service.handle(write_and_fail)
    key = new_key()
    service.post(key, headers={"Correlation-Id": "c-1"})
    assert [event.kind for event in events] == ["started", "not_stored", "failed"]
    assert events.of("failed") == [(500, UNKNOWN)]
    (principal,) = sql("SELECT principal_id::text FROM idempotency_keys")
    (line,) = lines_with(caplog, "unknown outcome")
    ids = f'principal_id {principal}, key {key}, user "42", tenant "north"'
    assert line.endswith(f"release or resolve it: {ids} (Correlation-Id c-1)")


def test_user_cannot_forge_or_fill_the_line_of_a_case(start: Any, kind: str, caplog: Any) -> None:
    service = start(kind, principal=lambda request: 'a"\nb' + "c" * 5000, atomic=False)
    service.handle(write_and_fail)
    service.post()
    (line,) = lines_with(caplog, "unknown outcome")
    assert 'user "a\\"\\nbc' in line and "tenant" not in line and len(line) < 1000


def test_key_that_cannot_be_closed_after_its_mark_is_unknown(
    start: Any, kind: str, events: Events
) -> None:
    service = start(kind, atomic=False)
    service.handle(lambda context: context.write("order"))
    with failing("UPDATE", "OLD.response_status = 101"):
        assert (service.post().status, events.of("failed")) == (201, [(201, UNKNOWN)])


def test_key_that_the_background_cannot_close_is_unknown(
    start: Any, kind: str, events: Events, monkeypatch: Any
) -> None:
    def refuse_connection(*arguments: object) -> None:
        raise ConnectionError("the server is away")

    for name in "CLOSE_SECONDS", "BACKGROUND_SECONDS":
        monkeypatch.setattr(f"pg_idempotency._own_commits.exchange.{name}", 0)
    monkeypatch.setattr("pg_idempotency._store.store.Store.close", refuse_connection)
    service = start(kind, atomic=False)
    service.handle(lambda context: context.write("order"))
    assert service.post().status == 201
    wait_until(lambda: events.of("failed"))
    assert events.of("failed") == [(201, UNKNOWN)]


@pytest.fixture
def role_without_grant(monkeypatch: Any) -> Iterator[str]:
    """New connections have this role, in a database whose schema it may not use."""
    database = f"grants_{next(numbers)}"
    role = f'"Shop {database}"'
    sql(f"CREATE DATABASE {database} TEMPLATE {template()}")
    sql(f"CREATE ROLE {role} LOGIN")
    sql(
        f"REVOKE ALL ON SCHEMA public FROM PUBLIC; GRANT INSERT ON principals TO {role}",
        database=database,
    )
    connection.close()
    monkeypatch.setenv("PGUSER", role.strip('"'))
    monkeypatch.setenv("PGDATABASE", database)
    monkeypatch.setitem(connection.settings_dict, "NAME", database)
    monkeypatch.setattr("pg_idempotency.django._stores", {})
    yield role
    connection.close()


@pytest.mark.parametrize("mode", ["atomic", "own commits", "steps"])
def test_first_request_without_the_grant_names_it(
    role_without_grant: str, start: Any, kind: str, mode: str, events: Events, caplog: Any
) -> None:
    role, service = role_without_grant, start(kind, atomic=mode == "atomic")
    (service.handle_in_steps if mode == "steps" else service.handle)(lambda context: None)
    assert [service.post().status for _ in range(2)] == events.failed_statuses == [500, 500]
    grant = f"SELECT public.idempotency_grant('{role}');"
    line = (
        f"The role {role} may not use pg_idempotency (permission denied for schema public). "
        f"Run as an administrator: {grant}"
    )
    assert (len(lines_with(caplog, line)), lines_with(caplog, "missing")) == (2, [])
    sql(grant)
    assert service.post().status == 201


@both_modes
def test_dropped_cookie_is_logged_once(start: Any, kind: str, atomic: bool, caplog: Any) -> None:
    names = iter(["basket", "login", "token"])
    service = start(kind, atomic=atomic, routes={"/**": {"replay_cookies": ["basket"]}})

    @service.handle
    def handler(context: Any) -> Response:
        context.write(uuid.uuid4())
        return Response(201, {"Set-Cookie": f"{next(names)}=hush"})

    assert [service.post().status for _ in range(3)] == [201] * 3
    (line,) = lines_with(caplog, "cookie")
    assert 'a replay lacks the cookie "login"' in line and "hush" not in line


@pytest.mark.parametrize("rules, lines", [({}, 1), ({"replay_cookies": []}, 0)])
def test_empty_list_of_cookies_silences_the_warning(
    start: Any, kind: str, rules: Any, lines: int, caplog: Any
) -> None:
    service = start(kind, routes={"/**": rules})

    @service.handle
    def handler(context: Any) -> Response:
        context.write("order")
        return Response(201, {"Set-Cookie": "theme=dark"})

    assert (service.post().status, len(lines_with(caplog, "cookie"))) == (201, lines)


def test_cookie_beside_a_secret_is_not_logged(service: Any, caplog: Any) -> None:
    @service.handle
    def handler(context: Any) -> Response:
        context.write("token")
        context.idempotency.one_time_secret()
        return Response(201, {"Set-Cookie": "login=hush"})

    assert (service.post().status, lines_with(caplog, "cookie")) == (201, [])
