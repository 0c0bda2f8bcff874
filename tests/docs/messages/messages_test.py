"""Tests what docs/external.md and message.hpp say, in C++, Go, Java and SQL."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import manual
import psycopg
import pytest
import redis
from consumers import MONTH, Consumer
from excerpt import excerpt
from harness import wait_until
from stock_server import ROOT, Shop

Database = psycopg.Connection[Any]
UUID = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"
EXAMPLES = {
    "cpp": manual.example("messages-cpp"),
    "go": excerpt("client/go/message.go", "message := "),
    "java": excerpt("client/java/src/main/java/pgidempotency/Message.java", "var message"),
}
SOURCES = {
    "cpp": "tests/docs/messages/consumer.cpp",
    "go": "tests/conformance/apps/go/messages/main.go",
    "java": "client/java/tests/MessageConsumer.java",
}


def orders(database: Database) -> list[str]:
    return sorted(sku for sku, in database.execute("SELECT sku FROM orders"))


def wait_until_blocked(database: Database, delivery: Future[str]) -> None:
    waiting = "SELECT FROM pg_locks WHERE NOT granted"
    wait_until(lambda: delivery.done() or database.execute(waiting).rowcount, "the delivery waits")
    assert not delivery.done(), delivery.result()


def test_each_consumer_handles_a_message_once(first: Consumer, database: Database) -> None:
    messages = [(b"c", "ab"), (b"bc", "a"), (b"c", "a"), (b"c", "bücher")]
    assert {first.deliver(*message) for message in messages} == {"ran"}
    assert {first.deliver(*message) for message in messages} == {"skipped"}
    assert len(orders(database)) == len(messages)


def test_rollback_frees_the_id(first: Consumer, database: Database) -> None:
    assert (first.begin(), first.ask("return"), first.ask("ROLLBACK")) == ("running", "ran", "ok")
    assert orders(database) == []
    assert first.deliver() == "ran"


def test_commit_after_a_failed_callback_is_refused(first: Consumer, database: Database) -> None:
    assert (first.begin(), first.ask("throw")) == ("running", "thrown")
    assert first.handle().startswith("IK001")
    assert first.ask("COMMIT").startswith("IK002")
    assert orders(database) == []
    assert first.deliver() == "ran"


def test_callback_that_hides_an_sql_error_fails(first: Consumer) -> None:
    assert first.begin() == "running"
    assert first.ask("SELECT 1 / 0").startswith("22012")
    assert first.ask("return").startswith("25P02")
    first.ask("ROLLBACK")


def test_batch_can_roll_back_one_message(first: Consumer) -> None:
    assert (first.begin(b"1"), first.ask("return")) == ("running", "ran")
    first.ask("SAVEPOINT message")
    assert (first.handle(b"2"), first.ask("throw")) == ("running", "thrown")
    first.ask("ROLLBACK TO message")
    assert (first.handle(b"1"), first.ask("COMMIT")) == ("skipped", "ok")
    assert (first.deliver(b"1"), first.deliver(b"2")) == ("skipped", "ran")


def test_autocommit_fails_before_the_callback(first: Consumer) -> None:
    assert first.handle().startswith(("25P01", "IK002"))
    assert first.deliver() == "ran"


def test_different_or_missing_payload_is_an_error(first: Consumer) -> None:
    replies = [first.deliver(payload=payload) for payload in (b"\0a", b"\0b", b"", b"\0a")]
    assert replies == ["ran", "reuse", "reuse", "skipped"]
    assert (first.deliver(b"2"), first.deliver(b"2", payload=b"a")) == ("ran", "reuse")


def test_id_is_remembered_for_the_ttl(first: Consumer, database: Database) -> None:
    assert first.deliver(payload=b"a") == "ran"
    stored = database.execute(
        "SELECT extract(epoch FROM expires_at - created_at), request_sha256 FROM idempotency_keys"
    )
    assert stored.fetchall() == [(MONTH, hashlib.sha256(b"a").digest())]
    database.execute("UPDATE idempotency_keys SET expires_at = now() - interval '1 hour'")
    assert first.deliver() == "ran"


@pytest.mark.parametrize("has_principal", [False, True])
@pytest.mark.parametrize("end, reply", [("COMMIT", "skipped"), ("ROLLBACK", "ran")])
def test_second_delivery_waits_for_the_first(
    first: Consumer, second: Consumer, database: Database, has_principal: bool, end: str, reply: str
) -> None:
    if has_principal:
        database.execute(manual.example("messages-principal"))
    second.ask("SET lock_timeout = '5min'")
    assert (first.begin(), first.ask("return")) == ("running", "ran")
    with ThreadPoolExecutor() as pool:
        delivery = pool.submit(second.deliver)
        wait_until_blocked(database, delivery)
        first.ask(end)
        assert delivery.result() == reply
    assert len(orders(database)) == 1


def test_running_delivery_is_not_reported_as_done(first: Consumer, second: Consumer) -> None:
    assert (first.deliver(b"earlier"), first.begin()) == ("ran", "running")
    assert second.deliver(b"another") == "ran"
    second.ask("SET lock_timeout = '50ms'")
    assert second.deliver().startswith("IK001")
    second.ask("RESET lock_timeout")
    assert (first.ask("return"), first.ask("COMMIT")) == ("ran", "ok")


def test_two_groups_survive_killed_consumers(
    first: Consumer, second: Consumer, database: Database, queue: redis.Redis
) -> None:
    ids = [queue.xadd("orders", {"number": number}) for number in range(5)]

    def read(group: str, position: str) -> list[bytes]:
        ((_, entries),) = queue.xreadgroup(group, "worker", {"orders": position})
        return [entry for entry, _ in entries]

    for group in "billing", "shipping":
        queue.xgroup_create("orders", group, "0")
    # One consumer dies in its callback, and the other between its commit and its acknowledgement.
    assert second.deliver(read("shipping", ">")[0], "shipping") == "ran"
    assert first.begin(read("billing", ">")[0], "billing") == "running"
    first.kill_and_restart()
    second.kill_and_restart()

    for consumer, group in (first, "billing"), (second, "shipping"):
        for entry in read(group, "0"):
            was_committed = (group, entry) == ("shipping", ids[0])
            assert consumer.deliver(entry, group) == ("skipped" if was_committed else "ran")
            queue.xack("orders", group, entry)
        assert queue.xpending("orders", group)["pending"] == 0
    expected = [f"{group} {entry.hex()}" for group in ("billing", "shipping") for entry in ids]
    assert orders(database) == sorted(expected)


@pytest.mark.library
def test_keys_are_those_of_the_page(first: Consumer, consumer_of: Callable[..., Consumer]) -> None:
    for text in UUID, UUID.upper(), " ", "nil", "a, 'b' \"c\"\n", "größe \U0001f600", "x" * 9000:
        for name, payload in ("billing", b""), ("bücher", b"\xff\0"):
            assert first.deliver(text.encode(), name, payload) == "ran"
            assert consumer_of("sql").deliver(text.encode(), name, payload) == "skipped"


@pytest.mark.library
def test_ids_with_odd_bytes_stay_apart(first: Consumer, variant: str) -> None:
    ids = [b"a", b"a\0", b"a\0b", b"\0", b"?"]
    if variant == "java":
        assert "valid Unicode" in first.deliver(b"\xff")
    else:
        ids += [b"\xff", b"\xfe"]
    assert {first.deliver(each) for each in ids} == {"ran"}
    assert {first.deliver(each) for each in ids} == {"skipped"}


@pytest.mark.library
def test_incomplete_message_is_refused(first: Consumer) -> None:
    first.ask("BEGIN")
    for reply in first.handle(b""), first.handle(name=""), first.handle(ttl=0):
        assert "needs a consumer, an id and a positive ttl" in reply
    assert first.ask("COMMIT") == "ok"


@pytest.mark.library
def test_placeholder_is_no_id(first: Consumer) -> None:
    for vector in json.loads((ROOT / "tests/vectors/keys.json").read_text())["message_ids"]:
        expected = "stands for a missing value" if vector["is_refused"] else "ran"
        assert first.deliver(vector["id"].encode()).endswith(expected), vector


@pytest.mark.library
def test_first_message_blocks_others_only_until_the_wait_timeout(
    first: Consumer, second: Consumer, database: Database
) -> None:
    assert first.begin(b"1") == "running"
    second.ask("BEGIN")
    second.ask("SET LOCAL idempotency.wait_timeout = '50ms'")
    reply = second.handle(b"2")
    second.ask("ROLLBACK")
    assert (first.ask("SHOW lock_timeout"), first.ask("return")) == ("0", "ran")
    assert (first.ask("COMMIT"), reply[:5]) == ("ok", "IK001")
    assert second.deliver(b"2") == "ran"


@pytest.mark.library
@pytest.mark.parametrize("has_principal", [False, True])
def test_first_message_stores_only_its_own_key(
    first: Consumer, database: Database, has_principal: bool
) -> None:
    if has_principal:
        database.execute(manual.example("messages-principal"))
    assert first.deliver() == "ran"
    assert database.execute("SELECT action FROM idempotency_keys").fetchall() == [("billing",)]


@pytest.mark.library
def test_error_names_the_row_that_the_applications_principals_lack(
    first: Consumer, database: Database
) -> None:
    ((principal,),) = database.execute("SELECT idempotency_key('messages')")
    database.execute("ALTER TABLE principals ADD name text NOT NULL")
    try:
        reply = first.deliver()
        assert reply.startswith("23503") and f"a row with the id {principal}" in reply
        database.execute("INSERT INTO principals VALUES (%s, 'messages')", [principal])
        assert first.deliver() == "ran"
    finally:
        database.execute("ALTER TABLE principals DROP name")


@pytest.mark.library
def test_old_database_is_refused_until_it_is_updated(
    consumer_of: Callable[..., Consumer], variant: str, database: Database
) -> None:
    unchecked = consumer_of(variant, 3)  # a library stops checking once the database has passed
    ((definition,),) = database.execute("SELECT pg_get_functiondef('idempotency_version'::regproc)")
    database.execute(
        "CREATE OR REPLACE FUNCTION idempotency.idempotency_version() RETURNS text RETURN '1.11'"
    )
    reply = unchecked.deliver()
    database.execute(definition)
    assert "1.11" in reply and "pg_idempotency setup" in reply
    assert unchecked.deliver() == "ran"


def test_support_finds_a_message(first: Consumer, database: Database) -> None:
    lookup = excerpt("client/include/idempotency/message.hpp", "SELECT created_at")
    with database.transaction(force_rollback=True):
        database.execute("CREATE ROLE support")
        database.execute("GRANT EXECUTE ON FUNCTION idempotency_lookup, idempotency_key TO support")
        database.execute("SET LOCAL ROLE support; SET LOCAL search_path TO DEFAULT")
        assert database.execute(lookup).fetchall() == []
        assert first.deliver(b"acme/evt_1") == "ran"
        assert database.execute(lookup).rowcount == 1


@pytest.mark.library
def test_autocommit_fails_for_a_duplicate_too(first: Consumer) -> None:
    assert first.deliver() == "ran"
    assert "needs an open transaction" in first.handle()


@pytest.mark.library
def test_row_level_security_keeps_the_callers_principal(
    first: Consumer, database: Database
) -> None:
    database.execute("ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY")
    show = "SHOW app.principal"
    first.ask("BEGIN")
    first.ask("SET LOCAL app.principal = 'ann'")
    assert (first.handle(), first.ask(show)) == ("running", "ann")
    first.ask("SET LOCAL app.principal = 'bob'")
    assert (first.ask("return"), first.ask(show)) == ("ran", "bob")
    assert (first.handle(), first.ask(show)) == ("skipped", "bob")
    assert (first.ask("COMMIT"), first.ask(show)) == ("ok", "")
    assert first.deliver() == "skipped"


@pytest.mark.library
@pytest.mark.parametrize(
    "setting", ["transaction_isolation = serializable", "idempotency.refuse_late_retries = on"]
)
def test_principal_is_added_under_strict_settings(first: Consumer, setting: str) -> None:
    first.ask("BEGIN")
    assert first.ask(f"SET LOCAL {setting}") == "ok"
    replies = first.handle(), first.ask("SELECT 1")
    if replies[0] == "running":
        first.ask("return")
    assert (first.ask("COMMIT"), replies) == ("ok", ("running", "1"))


@pytest.mark.library
def test_empty_database_says_how_to_install(
    shop: Shop, consumer_of: Callable[..., Consumer], variant: str
) -> None:
    shop.write(".pgpass", "localhost:*:postgres:shop_app:change-me\n", "a")
    assert "migrations/migrate" in consumer_of(variant, database="postgres").deliver()


@pytest.mark.library
def test_example_makes_one_invoice(first: Consumer, database: Database, variant: str) -> None:
    language = variant.split("_")[0]
    shown = "".join(EXAMPLES[language].removesuffix("}</pre>\n").split())
    assert shown in "".join((ROOT / SOURCES[language]).read_text().split())
    assert (first.ask("example"), first.ask("example")) == ("ok", "ok")
    assert orders(database) == ["invoice"]
    assert first.deliver(payload=b"coffee") == "reuse"
    assert first.deliver(payload=b"tea") == "skipped"
