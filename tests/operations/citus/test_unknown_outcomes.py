"""An operator finds, counts and settles unknown outcomes whose keys are on the workers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from conftest import ROOT, WORKERS, Database, run, succeeds

Session = psycopg.Connection[Any]

USERS = [f"user-{number}" for number in range(12)]  # enough to have some on each worker
KEY = "9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d"
ATTEMPT = "01890a5d-ac96-7b7c-8f89-37c3d0a6c001"
CASES = "SELECT cases FROM idempotency_open_cases()"
SAVE_CASES = "CREATE TEMP TABLE checked AS SELECT * FROM idempotency_unknown_outcomes()"


def row(session: Session, statement: str, *parameters: object) -> Any:
    [only] = session.execute(statement, parameters or None)
    return only


def send(session: Session, user: str) -> tuple[str, int | None, bytes | None, Any]:
    """Returns next, status, body and claim."""
    request = {"user": user, "key": KEY, "key_format": "uuid", "attempt": ATTEMPT}
    request |= {"action": "refunds.create", "fingerprint": "ab" * 32}
    statement = "SELECT next, status, body, claim::text FROM idempotency_open(%s)"
    reply = row(session, statement, json.dumps(request))
    return send(session, user) if reply[0] == "commit_and_again" else reply


def write_and_end(session: Session, user: str, status: int, body: bytes = b"{}") -> None:
    claim = send(session, user)[3]
    principal = json.loads(claim)["principal_id"]
    session.execute("SELECT idempotency_mark(%s, %s, %s, true)", [principal, KEY, ATTEMPT])
    response = json.dumps({"status": status})
    session.execute("SELECT idempotency_close(%s, %s, %s)", [claim, response, body])


def outcome(session: Session, user: str) -> Any:
    return row(session, "SELECT outcome FROM idempotency_lookup(%s, %s)", user, KEY)[0]


def ticket(session: Session, user: str) -> Any:
    return row(
        session, "SELECT principal_id, stored_key FROM idempotency_lookup(%s, %s)", user, KEY
    )


def let_pass(session: Session, duration: str) -> None:
    """Citus refuses arithmetic in an UPDATE if it depends on the session's time zone."""
    changes = ", ".join(
        f"{column} = timezone('UTC', timezone('UTC', {column}) - interval '{duration}')"
        for column in ("created_at", "expires_at")
    )
    session.execute(f"UPDATE idempotency_keys SET {changes}")


def example(start: str) -> str:
    script = "client/examples/recipes/settle_cases.sql"
    text = succeeds(run(ROOT / "tests/support/excerpt.py", script, start))
    return text.replace("idempotency.", "public.")


def session_of(database: Database, kind: str) -> Session:
    """Logs in as a new service, or as a new member of a group."""
    name = f"{database.name}_member"
    database.sql(f"CREATE ROLE {name} LOGIN")
    is_service = kind == "service"
    database.sql(f"SELECT idempotency_grant('{name}')" if is_service else f"GRANT {kind} TO {name}")
    database.sql(f"GRANT CONNECT ON DATABASE {database.name} TO {name}")
    return database.connect(user=name)


@pytest.fixture
def session(distributed: Database) -> Iterator[Session]:
    """Each user has an open case, which stays for 30 days."""
    distributed.sql("SELECT idempotency_configure('unknown_outcome_ttl', '30 days')")
    with distributed.connect() as connection:
        for user in USERS:
            write_and_end(connection, user, 500)
        ports = connection.execute(
            "SELECT DISTINCT nodeport"
            " FROM run_command_on_placements('idempotency_keys', 'SELECT count(*) FROM %s')"
            " WHERE result <> '0'"
        )
        assert {port for (port,) in ports} == set(WORKERS)
        yield connection


def test_the_list_and_the_count_have_the_cases_of_all_workers(session: Session) -> None:
    listed = session.execute("SELECT principal_id, key FROM idempotency_unknown_outcomes()")
    assert listed.fetchall() == [ticket(session, user) for user in USERS]
    assert row(session, CASES) == (len(USERS),)


def test_support_staff_find_a_case_but_cannot_read_the_table(
    distributed: Database, session: Session
) -> None:
    group = f"{distributed.name}_support"
    session.execute(f"CREATE ROLE {group}")
    session.execute(f"GRANT EXECUTE ON FUNCTION idempotency_lookup TO {group}")
    with session_of(distributed, group) as support:
        assert {outcome(support, user) for user in USERS} == {"unknown"}
        assert outcome(support, "somebody else") == "not_found"
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            support.execute("SELECT FROM idempotency_keys")


def test_a_monitor_counts_the_cases_and_finds_a_secret(
    distributed: Database, session: Session
) -> None:
    write_and_end(session, "another user", 201, b'{"access_token": "abc"}')
    with session_of(distributed, "pg_monitor") as monitor:
        assert row(monitor, CASES) == (len(USERS),)
        found = monitor.execute("SELECT action, responses FROM idempotency_stored_secrets()")
        assert found.fetchall() == [("refunds.create", 1), (None, 1)]


def test_retries_replay_what_the_application_role_has_resolved(
    distributed: Database, session: Session
) -> None:
    resolve = """SELECT idempotency_resolve(%s, %s, 201, '"paid"')"""
    with session_of(distributed, "service") as operator:
        for user in USERS:
            operator.execute(resolve, ticket(session, user))
            assert send(session, user)[:3] == ("send", 201, b'"paid"')
            assert outcome(session, user) == "settled"
            with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
                operator.execute(resolve, ticket(session, user))
    assert row(session, CASES) == (0,)


def test_a_retry_runs_after_a_release(session: Session) -> None:
    for user in USERS:
        assert row(session, "SELECT idempotency_release(%s, %s)", *ticket(session, user)) == (True,)
        assert send(session, user)[0] == "run"


def test_one_statement_settles_all_listed_cases(session: Session) -> None:
    session.execute(
        "SELECT idempotency_resolve(principal_id, key, 204) FROM idempotency_unknown_outcomes()"
    )
    assert {outcome(session, user) for user in USERS} == {"settled"}


def test_the_cleanup_keeps_a_case_until_its_time_is_over(session: Session) -> None:
    write_and_end(session, "another user", 201)
    let_pass(session, "29 days")
    session.execute("CALL idempotency_cleanup()")
    assert outcome(session, "another user") == "not_found"
    assert row(session, CASES) == (len(USERS),)
    assert b"outcome_unknown" in (send(session, USERS[0])[2] or b"")

    let_pass(session, "2 days")
    assert send(session, USERS[0])[0] == "run"
    session.execute("CALL idempotency_cleanup()")
    assert row(session, CASES) == (0,)


def test_erasing_a_user_removes_the_case(session: Session) -> None:
    assert row(session, "SELECT erased, kept FROM idempotency_erase(%s)", USERS[0]) == (1, 0)
    assert outcome(session, USERS[0]) == "not_found"
    assert row(session, CASES) == (len(USERS) - 1,)


def test_a_repeated_release_leaves_a_newer_case_alone(
    distributed: Database, session: Session
) -> None:
    release = "SELECT idempotency_release_case(principal_id, key, created_at) FROM checked"
    with session_of(distributed, "service") as operator:
        operator.execute(SAVE_CASES)
        assert set(operator.execute(release)) == {(True,)}
        write_and_end(session, USERS[0], 500)
        assert set(operator.execute(release)) == {(False,)}
    assert row(session, CASES) == (1,)


def test_only_reopening_changes_a_resolved_case(distributed: Database, session: Session) -> None:
    resolve = "SELECT idempotency_resolve_case(principal_id, key, created_at, 201, %s) FROM checked"
    reopen = "SELECT idempotency_reopen_case(principal_id, key, created_at) FROM checked"
    with session_of(distributed, "service") as operator:
        operator.execute(SAVE_CASES)
        assert set(operator.execute(resolve, ["17"])) == {(True,)}
        assert set(operator.execute(resolve, ["18"])) == {(False,)}
        assert set(operator.execute(reopen)) == {(True,)}
        assert row(session, CASES) == (len(USERS),)
        assert set(operator.execute(resolve, ["18"])) == {(True,)}
    assert {send(session, user)[:3] for user in USERS} == {("send", 201, b"18")}


def test_prolonged_cases_outlive_the_cleanup(distributed: Database, session: Session) -> None:
    with session_of(distributed, "service") as operator:
        assert row(operator, "SELECT idempotency_prolong_cases('60 days')") == (len(USERS),)
    let_pass(session, "59 days")
    session.execute("CALL idempotency_cleanup()")
    assert row(session, CASES) == (len(USERS),)


def test_the_cleanup_warns_once_for_all_workers(session: Session) -> None:
    write_and_end(session, "another user", 201)
    let_pass(session, "31 days")
    messages = []
    session.add_notice_handler(lambda notice: messages.append(notice.message_primary))
    session.execute("CALL idempotency_cleanup(2)")
    assert messages == [
        f"expired idempotency keys with an unknown outcome deleted: {len(USERS)}",
        f"expired idempotency keys deleted: {len(USERS) + 1}",
    ]


def test_the_guide_settles_cases_by_distributed_payments(
    distributed: Database, session: Session
) -> None:
    session.execute("CREATE TABLE users (id text)")
    session.execute("CREATE TABLE payments (id serial, user_id text, request_key uuid)")
    session.execute("SELECT create_distributed_table('users', 'id')")
    session.execute("SELECT create_distributed_table('payments', 'user_id')")
    session.execute("GRANT SELECT ON users, payments TO PUBLIC")
    session.execute("UPDATE idempotency_keys SET action = 'POST /checkouts'")
    session.execute("INSERT INTO users SELECT unnest(%s::text[])", [USERS])
    paid, unpaid = USERS[:5], USERS[5:]
    for user in paid:
        session.execute(
            "INSERT INTO payments (user_id, request_key)"
            " VALUES (%s, idempotency_key(%s::text, %s::text, 'payment'))",
            [user, *ticket(session, user)],
        )

    with session_of(distributed, "service") as operator:
        operator.execute(example("CREATE TEMP TABLE cases"))
        assert {user for (user,) in operator.execute("SELECT user_id FROM cases")} == set(USERS)
        settle = example("SELECT payments.id")
        assert set(operator.execute(settle)) == {(True, len(paid)), (False, len(unpaid))}
        assert set(operator.execute(settle)) == {(True, 0), (False, 0)}
    assert {outcome(session, user) for user in paid} == {"settled"}
    assert {send(session, user)[0] for user in unpaid} == {"run"}


def test_secrets_are_removed_on_all_workers(distributed: Database, session: Session) -> None:
    users = [f"another {user}" for user in USERS]
    for user in users:
        write_and_end(session, user, 201, b'{"access_token": "abc"}')
    with session_of(distributed, "service") as operator:
        assert row(operator, "SELECT idempotency_remove_secrets('refunds.create')") == (len(users),)
    assert row(session, "SELECT count(action) FROM idempotency_stored_secrets()") == (0,)
    assert {send(session, user)[0] for user in users} == {"send"}


def test_pattern_spares_a_harmless_route_on_all_workers(
    distributed: Database, session: Session
) -> None:
    for number, user in enumerate(USERS):
        is_secret = number % 2 == 0
        write_and_end(session, f"another {user}", 201, b'{"token": "abc"}' if is_secret else b"{}")
    session.execute("""UPDATE idempotency_keys
        SET action = CASE WHEN response_body ? 'token' THEN 'POST /a/w9' ELSE 'POST /a/17' END
        WHERE response_status = 201""")
    with session_of(distributed, "service") as operator:
        [removed] = row(operator, "SELECT idempotency_remove_secrets('POST /a/w%')")
    assert removed == len(USERS) // 2
    assert row(session, "SELECT count(action) FROM idempotency_stored_secrets()") == (0,)
