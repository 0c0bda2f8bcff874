"""Warnings about work that a key does not protect.

Others are with their subject, in test_forms, test_log, test_responses and test_sqlalchemy.
"""

import pathlib
import uuid

import pytest
import sqlalchemy
from database import DATABASE, effects, insert, new_key, sql
from django.db import connections, transaction
from django.test import override_settings
from own_commits import PAGE, configured, wait_until
from services import WITH_SQLALCHEMY, Response
from ways import transaction_of

import pg_idempotency
from pg_idempotency._own_commits.exchange import TEMPORARY_SQLSTATE
from pg_idempotency._transaction.transaction import Transaction


def warnings_in(caplog):
    records = [record for record in caplog.records if record.name == "pg_idempotency"]
    return [record.getMessage() for record in records if record.levelname == "WARNING"]


def test_ordinary_request_gets_no_warning(service, keyed, caplog):
    service.handle(lambda context: context.write("order"))
    assert (service.post(keyed).status, warnings_in(caplog)) == (201, [])


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("statement, count", [(insert("elsewhere"), 1), ("SELECT 1", 0)])
def test_only_a_write_to_another_database_gets_a_warning(service, caplog, statement, count):
    @service.handle
    def handler(context):
        context.write("order")
        with connections["other"].cursor() as cursor:
            cursor.execute(statement)

    assert service.post().status == 201
    assert ["another database, other." in line for line in warnings_in(caplog)] == [True] * count


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("statement, count", [(insert("failed login"), 1), ("SELECT now()", 0)])
def test_writes_of_a_test_case_are_not_those_of_the_view(service, caplog, statement, count):
    @service.handle
    def handler(context):
        context.execute(statement)
        return Response(403)

    with transaction.atomic():
        service.execute(insert("fixture"))
        assert service.post().status == 403
    assert ["rolled back writes" in line for line in warnings_in(caplog)] == [True] * count


@pytest.mark.parametrize("kind", ["django"])
@pytest.mark.parametrize("routers", [[], ["pg_idempotency.django.PrimaryRouter"]])
def test_read_from_a_replica_gets_the_advice_that_is_not_followed_yet(service, caplog, routers):
    @service.handle
    def handler(context):
        context.write("order")
        connections["other"].cursor().execute("SELECT name FROM effects")

    with override_settings(DATABASE_ROUTERS=routers):
        assert service.post().status == 201
    (line,) = warnings_in(caplog)
    assert "using('default')" in line and ("PrimaryRouter" in line) == (not routers)


@pytest.mark.parametrize("writes, count", [(62, 0), (63, 1)])
def test_commits_that_overflow_the_subtransaction_cache_get_a_warning(
    service, caplog, writes, count
):
    @service.handle
    def handler(context):
        context.execute("SELECT lower('a read does not count')")
        for number in range(writes):
            with transaction_of(service) as execute:
                execute(insert(f"{service.runs} {number}"))

    assert [service.post().status for _ in range(1 + count)] == [201] * (1 + count)
    assert ["atomic: False" in line for line in warnings_in(caplog)] == [True] * count


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_transaction_of_another_engine_gets_a_warning(service, caplog):
    other = sqlalchemy.create_engine("postgresql+psycopg2://", poolclass=sqlalchemy.pool.NullPool)

    @service.handle
    def handler(context):
        context.write("order")
        with other.begin() as connection:
            connection.exec_driver_sql(insert("elsewhere"))

    assert service.post().status == 201
    (line,) = warnings_in(caplog)
    assert service.path in line and "began a transaction on another connection" in line


@pytest.fixture(params=["of PostgreSQL", "ours"])
def short_idle_timeout(request):
    """Name it before the service, because only new sessions get it."""
    connections.close_all()
    if request.param == "ours":
        with configured("idle_timeout", "1s"):
            yield
        return
    sql(f"ALTER DATABASE {DATABASE} SET idle_in_transaction_session_timeout = '1s'")
    yield
    sql(f"ALTER DATABASE {DATABASE} RESET idle_in_transaction_session_timeout")


def wait_for_end_of_session(pid):
    wait_until(lambda: not sql("SELECT pid FROM pg_stat_activity WHERE pid = %s", pid))


@pytest.mark.parametrize("waits", ["before a write", "before the response", "before the commit"])
def test_transaction_that_is_idle_for_too_long_gets_a_503_and_a_warning(
    short_idle_timeout, service, waits, caplog, monkeypatch
):
    """The drivers do not always say why the server has ended the session."""
    pids, commit = [], Transaction.commit

    def commit_after_blocked_event_loop(self):
        if pids and waits == "before the commit":
            wait_for_end_of_session(pids[-1])
        commit(self)

    monkeypatch.setattr(Transaction, "commit", commit_after_blocked_event_loop)

    @service.handle
    def handler(context):
        context.write("order")
        # Only while it waits for a result does psycopg 3 send a message that can stop the timer.
        pids.append(context.execute("SELECT pg_backend_pid() FROM pg_sleep(0.1)"))
        if waits != "before the commit":
            wait_for_end_of_session(pids[-1])
        if waits == "before a write":
            context.write("late")

    assert (service.post().status, service.runs, effects()) == (503, 1, [])
    (line,) = (one for one in warnings_in(caplog) if "lost a database connection" not in one)
    assert service.path in line and "idle_in_transaction_session_timeout" in line
    assert "idempotency.idle_timeout" in line and "atomic: False" in line


@pytest.mark.parametrize(
    "handler, count",
    [
        (lambda context: None, 1),
        (lambda context: context.write(uuid.uuid4().hex), 0),
        (lambda context: context.execute("SELECT max(name) FROM effects"), 1),
        (lambda context: context.mark_effect(), 0),
        (lambda context: context.on_commit(lambda: None), 0),
        (lambda context: Response(200, PAGE, "<form>"), 0),
        (lambda context: Response(404), 0),
    ],
    ids=["nothing", "write", "read", "mark_effect", "hook", "page", "error"],
)
def test_success_with_own_commits_gets_a_warning_if_it_wrote_nothing(
    start, kind, handler, count, caplog
):
    service = start(kind, atomic=False)
    service.handle(handler)
    assert service.post().status < 500 and service.post().status < 500
    assert ["mark_effect()" in line for line in warnings_in(caplog)] == [True] * count


def test_warning_and_server_call_the_same_errors_temporary():
    schema = pathlib.Path(pg_idempotency.__file__).with_name("schema.sql").read_text()
    assert f'like_regex "^({TEMPORARY_SQLSTATE.pattern})$"' in schema


@pytest.fixture
def principals_of_the_application():
    sql("ALTER TABLE principals ADD name text")
    yield
    sql("ALTER TABLE principals DROP name")


@pytest.mark.usefixtures("principals_of_the_application")
def test_role_that_cannot_add_a_principal_gets_a_warning(start, kind, caplog, monkeypatch):
    role = f"role_{uuid.uuid4().hex}"
    sql(f"CREATE ROLE {role} LOGIN; GRANT ALL ON idempotency_keys TO {role}")
    sql(f"GRANT SELECT ON principals TO {role}")
    sql(f"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO {role}")
    monkeypatch.setenv("PGUSER", role)
    service = start(kind, principal=lambda request: role)
    service.handle(lambda context: None)
    assert (service.post().status, service.runs) == (401, 0)
    (line,) = warnings_in(caplog)
    assert "cannot add a row to the table principals" in line


def test_unknown_outcome_gets_one_warning_with_its_remedies(start, kind, caplog):
    service, key = start(kind, atomic=False), new_key()
    service.handle(lambda context: context.write("address") or 1 / 0)
    assert ([service.post(key).status for _ in range(3)], effects()) == (
        [500, 409, 409],
        ["address"],
    )
    (line,) = [line for line in warnings_in(caplog) if "outcome_unknown" in line]
    assert "atomic: True" in line and "temporary_statuses" in line
