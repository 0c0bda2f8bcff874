"""Citus connects to its nodes as the owner of a table, so idempotency_owner needs a login."""

from __future__ import annotations

import uuid
from collections.abc import Iterator

import pytest
from conftest import COORDINATOR, WORKERS, Database, run, succeeds

OWNER = "SELECT relowner::regrole::text FROM pg_class WHERE relname = 'idempotency_keys'"
NEW_USER = """SELECT next FROM idempotency_open(jsonb_build_object('user', gen_random_uuid(),
    'key', 'a', 'key_format', 'text', 'action', 'a', 'fingerprint', repeat('ab', 32)))"""


def release(*arguments: str) -> str:
    return succeeds(run("tests/support/release.sh", *arguments))


def serves(database: Database, role: str, port: int = COORDINATOR) -> bool:
    said = run("psql", "--no-psqlrc", database.conninfo(role, port), stdin=NEW_USER).stdout
    assert "commit_and_again" in said or "permission denied" in said, said
    return "commit_and_again" in said


def new_member(database: Database) -> str:
    role = f"app_{uuid.uuid4().hex[:12]}"
    database.sql(f"CREATE ROLE {role} LOGIN IN ROLE idempotency_app")
    database.sql(f"GRANT CONNECT ON DATABASE {database.name} TO {role}")
    return role


@pytest.fixture
def last_release(database: Database) -> Database:
    """Has version 1.11, with distributed keys."""
    for port in COORDINATOR, *WORKERS:
        release("offer", database.sql("SHOW unix_socket_directories", port))
    database.add_citus()
    database.sql(release("extension", "1.11"))
    succeeds(run("psql", database.conninfo(), "-1f", "-", stdin=distribution()))
    return database


def distribution() -> str:
    migration = run("cat", "migrations/citus/00005_distributed_keys.sql").stdout
    return migration.partition("-- +goose Down")[0]


@pytest.fixture
def closed_worker(database: Database) -> Iterator[None]:
    """A worker admits no connection of the owner."""
    database.add_citus()
    succeeds(database.migrate("up"))
    limit = "SET citus.enable_ddl_propagation = off; ALTER ROLE idempotency_owner CONNECTION LIMIT"
    database.sql(f"{limit} 0", WORKERS[0])
    yield
    database.sql(f"{limit} -1", WORKERS[0])


def test_update_keeps_the_members_on_each_node(last_release: Database) -> None:
    member = new_member(last_release)
    update = "ALTER EXTENSION pg_idempotency UPDATE"
    said = succeeds(run("psql", "--no-psqlrc", last_release.conninfo(), stdin=update))
    assert "Run pg_idempotency setup" in said and serves(last_release, member)

    succeeds(last_release.migrate("setup", "--no-job", "--service", member))

    stranger = new_member(last_release)
    for port in COORDINATOR, *WORKERS:
        assert last_release.sql(OWNER, port) == "idempotency_owner"
        assert serves(last_release, member, port) and not serves(last_release, stranger, port)
    last_release.sql("CALL idempotency_cleanup()")


@pytest.mark.usefixtures("closed_worker")
def test_installer_names_the_node_that_does_not_admit_the_owner(database: Database) -> None:
    refused = database.migrate("up")
    assert refused.returncode == 1
    assert f"idempotency_owner cannot log in at 127.0.0.1:{WORKERS[0]}\n" in refused.stdout


def test_installation_from_before_citus_can_be_distributed(database: Database) -> None:
    succeeds(database.migrate("up"))
    database.add_citus()
    succeeds(database.migrate("up", "migrations/citus"))
    database.sql("CALL idempotency_cleanup()")


def test_shard_of_the_keys_can_move(distributed: Database) -> None:
    shard = f"""SELECT min(shardid) FROM citus_shards
        WHERE table_name = 'idempotency_keys'::regclass AND nodeport = {WORKERS[0]}"""
    nodes = ", ".join(f"'127.0.0.1', {port}" for port in WORKERS)
    moved = distributed.sql(shard)
    distributed.sql(f"SELECT citus_move_shard_placement({moved}, {nodes}, 'block_writes')")
    assert distributed.sql(shard) != moved
