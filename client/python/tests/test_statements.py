"""The statements that the package sends, as the log of the server shows them."""

import re

import pytest
from database import effects, insert
from services import URL, WITH_SQLALCHEMY, Response


def statements_during(read_log, request):
    before = len(read_log())
    assert request().status == 201
    return re.findall(r"LOG:  (?:statement|execute [^:]*): \s*(.*)", read_log()[before:])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_request_without_a_key_runs_no_statement_of_ours(server_log, start, kind):
    service = start(kind)
    service.handle(lambda context: context.write(service.runs))
    service.post(False)
    statements = statements_during(server_log, lambda: service.post(False))
    assert [statement.rstrip(";").split(" ISOLATION")[0] for statement in statements] == [
        "BEGIN",
        insert(2),
        "COMMIT",
    ]


@pytest.mark.parametrize(
    "kind, round_trips", [("django", 7), ("flask", 6), ("fastapi", 6), ("fastapi-async", 6)]
)
def test_keyed_write_needs_few_round_trips(server_log, service, kind, round_trips):
    service.handle(lambda context: context.write(service.runs))
    service.post()
    # The two savepoints share a pipeline of psycopg 3, and the log has a line for each.
    is_pipeline = kind in ("flask", "fastapi") and "+psycopg:" in URL
    assert len(statements_during(server_log, service.post)) == round_trips + is_pipeline


def test_result_of_a_step_can_be_any_text(service):
    results = []

    @service.handle_in_steps
    def handler(context):
        results.append(context.step("read", lambda: context.write("read") or "\0\ud83d"))
        return Response(201 if len(results) > 1 else 502)

    key = "01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"
    assert [service.post(key).status for _ in range(2)] == [502, 201]
    assert (results, effects()) == (["\0\ud83d"] * 2, ["read"])
