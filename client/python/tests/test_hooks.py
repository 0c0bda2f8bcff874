"""Functions of on_commit(), and observers."""

import pytest
from database import effects
from services import WITH_SQLALCHEMY

import pg_idempotency


def refuse_connection(*_):
    raise ConnectionRefusedError("the broker is down")


def test_hook_without_a_key_runs_after_the_commit(service):
    seen = []

    @service.handle
    def handler(context):
        context.on_commit(lambda: seen.append(effects()))
        context.write("order")

    assert (service.post(False).status, seen) == (201, [["order"]])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_hook_runs_when_the_connection_is_back(start, kind, keyed):
    service, seen = start(kind), []

    @service.handle
    def handler(context):
        context.write("order")
        context.on_commit(lambda: seen.append(service.engine.pool.checkedout()))

    assert (service.post(keyed).status, seen) == (201, [0])


def test_error_of_a_hook_is_logged_and_later_hooks_run(service, keyed, caplog):
    seen = []

    @service.handle
    def handler(context):
        context.write("order")
        context.on_commit(refuse_connection)
        context.on_commit(lambda: seen.append("later"))

    response = service.post(keyed)
    assert (response.status, response.is_replay, seen) == (201, False, ["later"])
    assert "the broker is down" in caplog.text


def test_hook_can_add_a_hook(service, keyed):
    seen = []

    @service.handle
    def handler(context):
        context.on_commit(lambda: context.on_commit(lambda: seen.append("added")))

    assert (service.post(keyed).status, seen) == (201, ["added"])


def test_error_of_an_observer_is_logged_and_changes_nothing(service, monkeypatch, caplog):
    events, seen = [], []
    monkeypatch.setattr(pg_idempotency, "observers", [refuse_connection, events.append])

    @service.handle
    def handler(context):
        context.write("order")
        context.on_commit(lambda: seen.append("mail"))

    assert (service.post().status, effects(), seen) == (201, ["order"], ["mail"])
    assert [event.kind for event in events] == ["started", "stored"]
    assert "the broker is down" in caplog.text
