"""With atomic=False, a handler runs as it would without a key, and no retry repeats its writes."""

# flake8: noqa: F811
import concurrent.futures
import contextlib
import itertools
import json
import re
import threading

import pytest
from database import effects, fail_with, insert, new_key, sql, stored_keys, take_effects
from own_commits import NOT_KEPT, PAGE, UNKNOWN, Pause, code_of, is_spent_by
from own_commits import service  # noqa: F401
from services import PATIENCE, Response
from ways import autocommit_of, transaction_of

import pg_idempotency
from pg_idempotency._base.failure import sqlstate_of
from pg_idempotency._exchange import messages
from pg_idempotency._fingerprint.forms import idempotency_field

FORM = "application/x-www-form-urlencoded"
TABLES = """
CREATE TABLE stock (id integer PRIMARY KEY);
CREATE TABLE reservations (stock integer REFERENCES stock DEFERRABLE INITIALLY DEFERRED);
CREATE FUNCTION write_effect() RETURNS integer LANGUAGE sql
AS $$ INSERT INTO effects VALUES ('function') RETURNING 1 $$;
CREATE VIEW writing_view AS SELECT write_effect();
CREATE PROCEDURE write_and_commit() LANGUAGE plpgsql
AS $$ BEGIN INSERT INTO effects VALUES ('procedure'); COMMIT; END $$;
CREATE ROLE only_effects;
GRANT ALL ON effects TO only_effects"""


@pytest.fixture(scope="module", autouse=True)
def tables(own_database):
    sql(TABLES)


def test_rule_of_a_route_overrides_the_option(start, kind):
    routes = {"/*/own": {"atomic": False}, "/*/one": {"atomic": True}}
    for atomic in True, False:
        service = start(kind, routes=routes, atomic=atomic)
        service.handle(lambda context: context.write("failed login") or Response(401))
        kept = {
            name: service.post(name=name) and take_effects() != [] for name in ("own", "one", "a")
        }
        assert kept == {"own": True, "one": False, "a": not atomic}


def test_request_without_a_key_is_left_alone(server_log, service, kind):
    if kind in ("flask", "fastapi"):
        service.engine.connect().close()  # at first, psycopg 3 looks up a type in a savepoint
    start = len(server_log())
    hooks = []

    @service.handle
    def handler(context):
        context.mark_effect()
        context.on_commit(lambda: hooks.append("hook"))
        context.write("failed login")
        return Response(401 if service.runs == 1 else 200)

    assert [service.post(False).status for _ in range(2)] == [401, 200]
    assert (len(effects()), hooks) == (2, ["hook"])
    statements = server_log()[start:]
    assert "failed login" in statements
    assert not re.search("idempotency_(open|mark|close)|SAVEPOINT", statements)


def test_steps_win_over_the_option(service):
    @service.handle_in_steps
    def handler(context):
        context.step("order", lambda: context.write("order"))
        return Response(500 if service.runs == 1 else 201)

    key = new_key()
    assert ([service.post(key).status for _ in range(2)], effects()) == ([500, 201], ["order"])


def test_mark_effect_does_nothing_in_one_transaction(start, kind):
    assert not is_spent_by(start(kind), lambda context: context.mark_effect())


@pytest.mark.parametrize(
    "statement, is_spent",
    [
        ("SELECT count(*) FROM effects", False),
        ("SELECT upper(';')", False),
        ("DELETE FROM effects WHERE false", False),
        ("SET application_name = 'shop'", False),
        (insert("order"), True),
        ("SELECT write_effect()", True),
        ("SELECT * FROM writing_view", True),
        ("CALL write_and_commit()", True),
        ("VACUUM effects", True),
        ("NOTIFY orders", True),
        ("SELECT pg_notify('orders', '')", True),
    ],
)
def test_statement_in_autocommit_mode_marks_if_it_has_an_effect(service, statement, is_spent):
    def work(context):
        with autocommit_of(service) as execute:
            execute(statement)

    assert is_spent_by(service, work) == is_spent
    assert len(effects()) <= 1


@pytest.mark.parametrize(
    "statements, is_spent",
    [
        (["SELECT count(*) FROM effects"], False),
        (["SET TRANSACTION READ ONLY", "SELECT 1"], False),
        (["SET LOCAL ROLE only_effects", "SELECT 1"], False),
        ([insert("order")], True),
        (["SET LOCAL ROLE only_effects", insert("order")], True),
        ([insert("order"), "SET TRANSACTION READ ONLY"], True),
        ([insert("order"), "SET LOCAL search_path = pg_catalog"], True),
        ([insert("order"), "COMMIT"], True),
    ],
    ids=str,
)
def test_transaction_marks_if_it_has_written(service, statements, is_spent):
    def work(context):
        with transaction_of(service) as execute:
            for statement in statements:
                execute(statement)

    assert is_spent_by(service, work) == is_spent
    assert effects() == ["order"] * is_spent


@pytest.mark.parametrize(
    "statement, sqlstate",
    [(fail_with("40P01"), "40P01"), ("INSERT INTO reservations VALUES (2)", "23503")],
    ids=["deadlock", "deferred constraint"],
)
def test_transaction_that_fails_leaves_the_key_free(service, statement, sqlstate):
    def work(context):
        with pytest.raises(Exception) as caught, transaction_of(service) as execute:
            execute(insert("order"))
            execute(statement)
        assert sqlstate_of(caught.value) == sqlstate
        assert context.execute("SELECT 1") == 1

    assert (is_spent_by(service, work), effects()) == (False, [])


def test_stream_is_replayed(service):
    service.handle(lambda context: Response(200, {"Content-Type": "text/csv"}, ["a\n", "b\n"]))
    key = new_key()
    assert [service.post(key).text for _ in range(2)] == ["a\nb\n"] * 2
    assert service.runs == 1


@pytest.mark.parametrize("media_type, size", [("text/csv", 3), ("text/event-stream", 1000)])
def test_stream_that_cannot_be_stored_is_sent(service, monkeypatch, media_type, size):
    monkeypatch.setattr(messages, "STREAM_SIZE", size)
    response = Response(200, {"Content-Type": media_type}, ["ab"] * 5)
    service.handle(lambda context: context.write("order") or response)
    key = new_key()
    assert service.post(key).text == "ab" * 5
    retry = service.post(key)
    assert (code_of(retry), json.loads(retry.text)["first_status"]) == (NOT_KEPT, 200)


def test_stream_that_breaks_off_is_not_replayed(service):
    class Broken(list):
        def __iter__(self):
            yield "a"
            raise LookupError("planned")

    service.handle(lambda context: context.write("order") or Response(200, PAGE, Broken()))
    key = new_key()
    with pytest.raises(Exception, match="planned|TaskGroup"):
        service.post(key)
    assert code_of(service.post(key)) == NOT_KEPT


def test_response_that_is_too_long_is_sent(service, monkeypatch):
    monkeypatch.setattr(messages, "STREAM_SIZE", 3)
    service.handle(lambda context: context.write("order") or Response(201, text='"long"'))
    key = new_key()
    assert (service.post(key).text, code_of(service.post(key))) == ('"long"', NOT_KEPT)


def test_guests_and_tenants_have_keys_of_their_own(start, kind):
    service = start(
        kind,
        atomic=False,
        principal=lambda request: None,
        guest=lambda request: request.headers["Guest"],
        tenant=lambda request: request.headers["Tenant"],
    )
    service.handle(lambda context: context.write("order"))
    key = new_key()
    for guest, tenant in list(itertools.product("ab", "12")) * 2:
        service.post(key, headers={"Guest": guest, "Tenant": tenant})
    assert len(effects()) == 4


@pytest.mark.parametrize("first", [Response(200), Response(200, PAGE, "<p>Correct it")])
def test_preview_or_form_with_errors_does_not_spend_the_key(service, first):
    @service.handle
    def handler(context):
        context.execute("SELECT count(*) FROM effects")
        if service.runs == 1:
            return first
        context.write("article")
        return Response(303, {"Location": "/"}, "")

    key = re.search('value="(.*)"', idempotency_field())[1]
    bodies = [f"idempotency_key={key}&text={text}".encode() for text in "abb"]
    assert [service.post(False, body, FORM).status for body in bodies] == [200, 303, 303]
    assert effects() == ["article"]


def test_events(service, monkeypatch):
    events = []
    monkeypatch.setattr(pg_idempotency, "observers", [events.append])
    service.handle(lambda context: Response(500 if service.runs == 1 else 201))
    key = new_key()
    for _ in range(3):
        service.post(key)
    assert [(event.kind, event.status) for event in events] == [
        ("started", None),
        ("not_stored", 500),
        ("started", None),
        ("stored", 201),
        ("replayed", 201),
    ]


def test_no_transaction_is_open_while_the_handler_waits(service):
    pause = Pause()
    service.handle(lambda context: context.write("order") or pause())
    with pause.during(service.post):
        assert sql("SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction'") == []
        assert stored_keys() == 1


def test_concurrent_retries_have_one_effect(service):
    service.handle(lambda context: context.write("order"))
    with concurrent.futures.ThreadPoolExecutor(6) as clients:
        responses = list(clients.map(service.post, [new_key()] * 6))
    assert ({one.status for one in responses}, effects()) == ({201}, ["order"])
