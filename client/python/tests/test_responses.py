"""Which responses commit, which are stored, and which are an error."""
import contextlib
import json
import os
import pathlib
import uuid

import pytest
from database import DATABASE, effects, fail_with, new_key, sql, stored_keys
from services import Response

ELSEWHERE = {"Location": "/elsewhere"}


@pytest.mark.parametrize("status, headers", [(307, ELSEWHERE), (308, ELSEWHERE), (302, {})])
def test_redirect_that_would_undo_a_write_is_an_error(service, caplog, status, headers):
    @service.handle
    def handler(context):
        context.write("order")
        return Response(status, headers)

    assert service.post().status == 500
    assert (effects(), stored_keys()) == ([], 0)
    assert any(service.path in line and "303" in line for line in caplog.messages)


def test_307_without_a_write_is_sent(service):
    sql("INSERT INTO effects VALUES ('old')")

    @service.handle
    def handler(context):
        context.execute("SELECT name FROM effects FOR UPDATE")
        return Response(307, ELSEWHERE)

    response = service.post()
    assert (response.status, response.headers["Location"]) == (307, "/elsewhere")


def test_307_without_a_key_commits(service):
    @service.handle
    def handler(context):
        context.write("order")
        return Response(307, ELSEWHERE)

    assert (service.post(key=False).status, effects()) == (307, ["order"])


@pytest.mark.parametrize("status", [201, 303])
def test_success_without_a_statement_gets_one_warning(service, caplog, status):
    service.handle(lambda context: Response(status, {**ELSEWHERE, "Content-Type": "text/html"}))
    assert [service.post(name=name).status for name in "ab"] == [status, status]
    assert caplog.text.count("ran no statement") == 1


def test_form_that_is_shown_again_gets_no_warning(service, caplog):
    service.handle(lambda context: Response(200, {"Content-Type": "text/html"}))
    assert (service.post().status, caplog.messages) == (200, [])


@pytest.mark.parametrize("condition", ["query_canceled", "lock_not_available"])
def test_temporary_error_is_not_stored_as_a_final_status(service, condition):
    @service.handle
    def handler(context):
        with contextlib.suppress(Exception):
            context.execute(fail_with(condition))
        return Response(409)

    assert (service.post().status, stored_keys()) == (503, 0)


def test_refusal_after_a_constraint_violation_is_stored(service):
    @service.handle
    def handler(context):
        with contextlib.suppress(Exception):
            context.execute(fail_with("unique_violation"))
        return Response(409)

    assert (service.post().status, stored_keys()) == (409, 1)


def test_refusal_with_a_secret_leaves_the_key_free(service):
    @service.handle
    def handler(context):
        context.write("token")
        context.idempotency.one_time_secret()
        return Response(422, text='{"token": "s3cret"}')

    response = service.post()
    assert (response.status, response.text) == (422, '{"token": "s3cret"}')
    assert (effects(), stored_keys()) == ([], 0)


@pytest.fixture
def server_log():
    """Returns a function that reads the statements of new connections, with their parameters."""
    log = pathlib.Path(os.environ["PGHOST"], "log")
    start = log.stat().st_size
    sql(f"ALTER DATABASE {DATABASE} SET log_statement = 'all'")
    yield lambda: log.read_bytes()[start:].decode()
    sql(f"ALTER DATABASE {DATABASE} RESET log_statement")


@pytest.mark.parametrize("status", [201, 303, 422])
def test_secret_does_not_reach_the_server(service, server_log, status):
    secret = uuid.uuid4().hex
    headers = {"Location": f"/tokens/{secret}", "X-Token": secret}

    @service.handle
    def handler(context):
        context.write("token")
        context.idempotency.one_time_secret()
        return Response(status, headers, json.dumps({"token": secret}))

    response = service.post()
    assert response.status == status
    assert headers.items() <= response.headers.items() and secret in response.text
    assert "INSERT INTO effects" in server_log() and secret not in server_log()


def test_retry_of_a_redirect_with_a_secret_is_a_conflict(service):
    @service.handle
    def handler(context):
        context.write("token")
        context.idempotency.one_time_secret()
        return Response(303, ELSEWHERE)

    key = new_key()
    assert [service.post(key).status for _ in range(2)] == [303, 409]
    assert effects() == ["token"]
