"""The shortcut is taken exactly where it should be, and a session that takes it cannot tell.

Each test makes a change while two sessions are open, of which only one can take the shortcut.
"""

from __future__ import annotations

import json
import os
import uuid

import psycopg
import pytest
from sessions import EVERYTHING, PRINCIPAL, Database, Rows, Session, request_of

BEGIN = "SELECT outcome, response_body FROM idempotency_begin(%s, %s, 'a', sha256('a'))"
COMPLETE = "SELECT idempotency_complete(%s, %s, 201, '[1]')"
ROW = """SELECT to_jsonb(k) - '{key, created_at, expires_at, resource_id}'::text[]
      - CASE WHEN state = 'completed' THEN '' ELSE 'response_body' END, expires_at = 'infinity'
    FROM idempotency_keys AS k WHERE key = %s"""
KEYS = "ALTER TABLE idempotency_keys"
FOREIGN_KEY = "CONSTRAINT idempotency_keys_principal_id_fkey"
FUNCTION = """CREATE FUNCTION change() RETURNS trigger LANGUAGE plpgsql
    AS $$BEGIN NEW.action = NEW.action || '!'; RETURN NEW; END$$"""
TRIGGER = f"""{FUNCTION}; CREATE TRIGGER change BEFORE INSERT OR UPDATE ON idempotency_keys
    FOR EACH ROW EXECUTE FUNCTION change()"""

OTHER_TABLES = [
    TRIGGER,
    f"{KEYS} ADD CHECK (response_status <> 201)",
    f"{KEYS} ADD COLUMN note text DEFAULT 'a'",
    f"{KEYS} ADD COLUMN note text; {KEYS} DROP COLUMN note",
    f"{KEYS} ALTER state DROP DEFAULT",
    f"{KEYS} ALTER state SET DEFAULT true",
    f"{KEYS} ALTER resource_id SET NOT NULL",
    f"{KEYS} ALTER action TYPE varchar(1)",
    f"{KEYS} ALTER response_status TYPE integer",
    f"{KEYS} RENAME action TO operation",
    f"{KEYS} ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON idempotency_keys USING (action = 'a')",
    f"{KEYS} ENABLE ROW LEVEL SECURITY",
    f"{KEYS} DISABLE TRIGGER ALL",
    f"{KEYS} ALTER {FOREIGN_KEY} INITIALLY DEFERRED",
    f"{KEYS} DROP {FOREIGN_KEY}",
    f"{KEYS} ADD FOREIGN KEY (key) REFERENCES principals NOT VALID",
    f"{KEYS} DROP {FOREIGN_KEY}, ADD FOREIGN KEY (key) REFERENCES principals NOT VALID",
    f"{KEYS} DROP CONSTRAINT idempotency_keys_pkey",
    f"{KEYS} DROP CONSTRAINT idempotency_keys_pkey, ADD PRIMARY KEY (principal_id, key) DEFERRABLE",
    "CREATE INDEX CONCURRENTLY ON idempotency_keys ((1 / (response_status - 201)))",
    "CREATE INDEX ON idempotency_keys (expires_at)",
    "DROP INDEX idempotency_keys_expires_at_idx",
    """DROP INDEX idempotency_keys_expires_at_idx;
        CREATE UNIQUE INDEX ON idempotency_keys (expires_at)""",
    "CREATE RULE r AS ON UPDATE TO idempotency_keys DO ALSO NOTIFY changed",
    "CREATE TABLE heir () INHERITS (idempotency_keys)",
    "CREATE TABLE notes (p uuid, k uuid, FOREIGN KEY (p, k) REFERENCES idempotency_keys)",
]
SAME_TABLES = [
    "SELECT",
    "VACUUM ANALYZE",
    "VACUUM FULL idempotency_keys, principals",
    "REINDEX TABLE CONCURRENTLY idempotency_keys",
    "REINDEX TABLE CONCURRENTLY principals",
    f"{KEYS} ALTER response_body SET COMPRESSION pglz, SET (fillfactor = 70)",
    "CREATE PUBLICATION everything FOR ALL TABLES",
    "ALTER TABLE principals ADD COLUMN name text, ENABLE ROW LEVEL SECURITY",
    "CREATE TABLE orders (buyer uuid REFERENCES principals)",
]
# With what the shortcut can still do.
OTHER_PRIVILEGES: dict[str, set[str]] = {
    "REVOKE INSERT ON idempotency_keys FROM service": set(),
    "REVOKE SELECT ON idempotency_keys FROM service": set(),
    "REVOKE UPDATE ON idempotency_keys FROM service": {"claim", "mark"},
    """REVOKE UPDATE ON idempotency_keys FROM service;
        GRANT UPDATE (state, response_status, response_body, resource_id, expires_at)
        ON idempotency_keys TO service""": {
        "claim",
        "mark",
    },
    "REVOKE UPDATE ON idempotency_keys FROM idempotency_owner": {"claim", "completion"},
    "REVOKE SELECT ON principals FROM idempotency_owner": set(),
    """REVOKE USAGE ON SCHEMA public FROM PUBLIC, idempotency_owner;
        GRANT USAGE ON SCHEMA public TO service""": set(),
    f"CREATE PUBLICATION everything FOR ALL TABLES; {KEYS} REPLICA IDENTITY NOTHING": {"claim"},
    "DELETE FROM principals": set(),
}
LOCKS = [
    "LOCK idempotency_keys IN SHARE MODE",
    "ALTER INDEX idempotency_keys_pkey SET TABLESPACE pg_default",
    "ALTER INDEX idempotency_keys_expires_at_idx SET TABLESPACE pg_default",
    "LOCK principals",
    "ALTER INDEX principals_pkey SET TABLESPACE pg_default",
    "SELECT FROM principals FOR UPDATE",
    "DELETE FROM principals",
    "UPDATE principals SET id = id; DELETE FROM principals",
]


def in_one_transaction(session: Session, key: uuid.UUID) -> list[Rows | str]:
    session.rows("BEGIN")
    outcomes = [session.outcome(sql, PRINCIPAL, key) for sql in (BEGIN, COMPLETE)]
    return [*outcomes, session.outcome("COMMIT"), session.outcome(BEGIN, PRINCIPAL, key)]


def with_own_commits(session: Session, key: uuid.UUID) -> list[Rows | str]:
    attempt = uuid.uuid4()
    request = request_of(PRINCIPAL, key, attempt=attempt)
    opened = session.outcome("SELECT next, claim FROM idempotency_open(%s)", request)
    if isinstance(opened, str) or opened[0][0] != "run":
        return [opened]
    marked = session.outcome("SELECT idempotency_mark(%s, %s, %s, true)", PRINCIPAL, key, attempt)
    close = """SELECT * FROM idempotency_close(%s, '{"status": 201, "marked": true}', '[1]')"""
    row = session.outcome(ROW, key)
    return [marked, row, session.outcome(close, json.dumps(opened[0][1]))]


class Pair:
    """The two sessions, after each has served its first requests."""

    def __init__(self, database: Database) -> None:
        self.owner = database.connect("postgres")
        self.usual, self.audited = database.connect(), database.connect(audited=True)
        assert self.compare() == EVERYTHING
        self.owner.rows("DELETE FROM idempotency_keys")

    def outcomes(self, session: Session) -> list[Rows | str]:
        keys = uuid.uuid4(), uuid.uuid4()
        outcomes = in_one_transaction(session, keys[0]) + with_own_commits(session, keys[1])
        return outcomes + [self.owner.outcome(ROW, key) for key in keys]

    def compare(self) -> set[str]:
        """Returns what the usual session has taken the shortcut for."""
        self.usual.shortcuts.clear()
        assert self.outcomes(self.usual) == self.outcomes(self.audited)
        assert not self.audited.shortcuts
        return set(self.usual.shortcuts)

    def set(self, setting: str) -> None:
        for session in (self.usual, self.audited):
            session.rows(f"RESET ROLE; SET {setting}; SET ROLE service")


@pytest.fixture
def pair(database: Database) -> Pair:
    return Pair(database)


def test_usual_requests_need_no_statement(pair: Pair) -> None:
    pair.usual.shortcuts.clear()
    pair.outcomes(pair.usual)
    assert pair.usual.shortcuts == ["claim", "completion", "claim", "claim", "mark", "completion"]


@pytest.mark.parametrize("change", OTHER_TABLES)
def test_another_table_leads_to_sql(pair: Pair, change: str) -> None:
    pair.owner.rows(change)
    assert pair.compare() == set()


@pytest.mark.parametrize("change", SAME_TABLES)
def test_maintenance_and_the_principals_of_an_application_do_not(pair: Pair, change: str) -> None:
    pair.owner.rows(change)
    assert pair.compare() == EVERYTHING


@pytest.mark.parametrize("change", OTHER_PRIVILEGES)
def test_what_a_statement_would_refuse_is_refused(pair: Pair, change: str) -> None:
    pair.owner.rows(change)
    assert pair.compare() == OTHER_PRIVILEGES[change]


@pytest.mark.parametrize(
    "setting", ["default_transaction_read_only = on", "session_replication_role = replica"]
)
def test_an_unusual_session_uses_sql(pair: Pair, setting: str) -> None:
    pair.set(setting)
    assert pair.compare() == set()


@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
def test_with_an_older_snapshot_only_own_rows_are_written(pair: Pair, level: str) -> None:
    pair.set(f"default_transaction_isolation = '{level}'")
    assert pair.compare() == {"claim", "completion"}
    assert pair.usual.shortcuts == ["claim", "completion", "claim"]


@pytest.mark.parametrize("lock", LOCKS)
def test_a_lock_is_waited_for_by_sql(pair: Pair, database: Database, lock: str) -> None:
    """Only SQL runs under idempotency.wait_timeout, so the shortcut would wait for longer."""
    pair.set("idempotency.wait_timeout = 20; SET statement_timeout = '1min'")
    database.connect("postgres").rows(f"BEGIN; {lock}")
    pair.usual.shortcuts.clear()
    usual, audited = (
        session.outcome(BEGIN, PRINCIPAL, uuid.uuid4()) for session in (pair.usual, pair.audited)
    )
    assert usual == audited and usual[:5] in ("IK001", "55P03")
    assert not pair.usual.shortcuts


def test_a_locked_attempt_is_left_to_sql(pair: Pair) -> None:
    key, attempt = uuid.uuid4(), uuid.uuid4()
    pair.usual.rows("SELECT idempotency_open(%s)", request_of(PRINCIPAL, key, attempt=attempt))
    pair.owner.rows("BEGIN; SELECT FROM idempotency_keys FOR SHARE")
    pair.set("lock_timeout = 20")
    with pytest.raises(psycopg.errors.LockNotAvailable) as raised:
        pair.usual.rows("SELECT idempotency_mark(%s, %s, %s, true)", PRINCIPAL, key, attempt)
    assert 'SQL statement "UPDATE' in str(raised.value.diag.context)


def test_a_locked_toast_table_is_left_to_sql(pair: Pair) -> None:
    toast = "SELECT reltoastrelid::regclass::text FROM pg_class WHERE relname = 'idempotency_keys'"
    ((name,),) = pair.owner.rows(toast)
    pair.owner.rows(f"BEGIN; REINDEX TABLE {name}")
    pair.set("idempotency.wait_timeout = 20; SET statement_timeout = '1min'")
    begin = "SELECT idempotency_begin(%s, %s, %s, sha256('a'))"
    assert pair.usual.outcome(begin, PRINCIPAL, uuid.uuid4(), os.urandom(9000).hex())[:5] == "IK001"


def test_an_uncommitted_response_is_not_replayed(pair: Pair) -> None:
    key = uuid.uuid4()
    pair.owner.rows("BEGIN")
    pair.owner.rows(BEGIN, PRINCIPAL, key)
    pair.owner.rows(COMPLETE, PRINCIPAL, key)
    pair.set("idempotency.wait_timeout = 20")
    assert pair.usual.outcome(BEGIN, PRINCIPAL, key)[:5] == "IK001"


def test_a_mark_after_the_response_makes_no_open_case(pair: Pair) -> None:
    session, key, attempt = pair.usual, uuid.uuid4(), uuid.uuid4()
    request = request_of(PRINCIPAL, key, attempt=attempt)
    ((claim,),) = session.rows("SELECT claim::text FROM idempotency_open(%s)", request)
    session.rows("""SELECT idempotency_close(%s, '{"status": 418}')""", claim)
    session.rows("SELECT idempotency_mark(%s, %s, %s, true)", PRINCIPAL, key, attempt)
    row = "SELECT response_status, isfinite(expires_at) FROM idempotency_keys"
    assert pair.owner.rows(row) == [(101, True)]


def test_a_principal_in_use_costs_no_dead_row(pair: Pair) -> None:
    inserts = "SELECT pg_stat_get_xact_tuples_inserted('idempotency_keys'::regclass)"
    pair.owner.rows("BEGIN; UPDATE principals SET id = id")
    pair.usual.rows("BEGIN")
    ((before,),) = pair.usual.rows(inserts)
    pair.usual.rows(BEGIN, PRINCIPAL, uuid.uuid4())
    assert pair.usual.rows(inserts) == [(before + 1,)]


def test_a_trigger_counts_from_the_middle_of_a_request(pair: Pair) -> None:
    key = uuid.uuid4()
    pair.owner.rows("BEGIN")
    pair.owner.rows(BEGIN, PRINCIPAL, key)
    pair.owner.rows(TRIGGER)
    pair.owner.rows(COMPLETE, PRINCIPAL, key)
    assert pair.owner.shortcuts == ["claim"]
    assert pair.owner.rows("SELECT action FROM idempotency_keys WHERE key = %s", key) == [("a!",)]


def test_a_claim_keeps_its_principal_from_being_deleted(pair: Pair) -> None:
    pair.usual.rows("BEGIN")
    pair.usual.rows(BEGIN, PRINCIPAL, uuid.uuid4())
    assert pair.usual.shortcuts[-1] == "claim"
    assert pair.owner.rows("SELECT FROM principals FOR NO KEY UPDATE SKIP LOCKED") == [()]
    assert pair.owner.rows("SELECT FROM principals FOR UPDATE SKIP LOCKED") == []


def test_an_earlier_savepoint_is_no_effect_of_the_handler(pair: Pair) -> None:
    """The claim has no subtransaction whose id would separate earlier writes from later ones."""
    session = pair.usual
    session.rows("BEGIN; SAVEPOINT s; INSERT INTO effects DEFAULT VALUES; RELEASE s")
    request = request_of(PRINCIPAL, uuid.uuid4())
    ((claim,),) = session.rows("SELECT claim::text FROM idempotency_open(%s)", request)
    close = """SELECT next FROM idempotency_close(%s, '{"status": 404, "undone": true}', '{}')"""
    session.rows("SAVEPOINT handler; INSERT INTO effects DEFAULT VALUES")
    assert "was not rolled back" in session.outcome(close, claim)
    session.rows("ROLLBACK TO handler")
    assert session.outcome(close, claim) == [("commit",)]
