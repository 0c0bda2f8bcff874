"""Warnings about work that a key does not protect.

Others are with their subject, in test_forms, test_log, test_responses and test_sqlalchemy.
"""
import time
import uuid

import pytest
import sqlalchemy
from database import effects, insert, sql
from django.db import connections, transaction
from django.test import override_settings
from services import PATIENCE, WITH_SQLALCHEMY, Response
from ways import transaction_of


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


@pytest.mark.parametrize("kind", ["flask", "fastapi"])
def test_handler_that_waits_too_long_gets_a_warning(service, caplog, monkeypatch):
    """The error of psycopg2 does not say why the server has ended the session."""
    monkeypatch.setenv("PGOPTIONS", "-c idle_in_transaction_session_timeout=2s")

    @service.handle
    def handler(context):
        context.write("order")
        # Only while it waits for a result does psycopg 3 send a message that can stop the timer.
        pid = context.execute("SELECT pg_backend_pid() FROM pg_sleep(0.1)")
        deadline = time.monotonic() + PATIENCE
        while sql("SELECT pid FROM pg_stat_activity WHERE pid = %s", pid):
            assert time.monotonic() < deadline, "the server has not ended the session"
            time.sleep(0.05)
        context.write("late")

    assert (service.post().status, service.runs, effects()) == (503, 1, [])
    (line,) = warnings_in(caplog)
    assert service.path in line and "longer than idle_in_transaction_session_timeout" in line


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
