"""The transactions and hooks of Django in a keyed request."""

import contextlib
import io

import pytest
from database import effects, fail_with, insert, sql, stored_keys
from django.db import IntegrityError, connection, transaction
from django.test import TestCase
from services import Response


@pytest.fixture
def kind():
    return "django"


def test_error_of_a_hook_is_logged_and_later_hooks_run(service, caplog):
    seen = []

    def delay():
        raise ConnectionRefusedError("the broker is down")

    @service.handle
    def handler(context):
        context.write("order")
        transaction.on_commit(delay)
        transaction.on_commit(lambda: seen.append(effects()))

    response = service.post()
    assert (response.status, response.is_replay, seen) == (201, False, [["order"]])
    assert "the broker is down" in caplog.text


def test_hooks_of_work_that_was_rolled_back_do_not_run(service):
    seen = []

    @service.handle
    def handler(context):
        run = service.runs
        transaction.on_commit(lambda: seen.append(run))
        with contextlib.suppress(LookupError), transaction.atomic():
            transaction.on_commit(lambda: seen.append("undone"))
            raise LookupError
        if run == 1:
            context.execute(fail_with("serialization_failure"))

    assert ([service.post().status for _ in range(2)], seen) == ([503, 201], [2])


def test_hook_of_a_stored_refusal_does_not_run(service):
    seen = []

    @service.handle
    def handler(context):
        transaction.on_commit(lambda: seen.append("mail"))
        return Response(409)

    assert (service.post().status, stored_keys(), seen) == (409, 1, [])


def test_test_case_captures_the_hooks(service):
    seen = []
    service.handle(lambda context: transaction.on_commit(lambda: seen.append("mail")))
    with transaction.atomic(), TestCase.captureOnCommitCallbacks() as hooks:
        assert service.post().status == 201
        transaction.set_rollback(True)
        assert not seen
    assert len(hooks) == 1


def test_307_without_a_write_is_sent_in_a_test_case(service):
    service.handle(lambda context: Response(307, {"Location": "/elsewhere"}))
    with transaction.atomic(), transaction.atomic():
        service.execute(insert("fixture"))
        assert service.post().status == 307


def test_hook_of_a_step_leaves_no_connection_open(service):
    @service.handle_in_steps
    def handler(context):
        context.step("reserve", lambda: transaction.on_commit(lambda: context.write("job")))
        assert connection.connection is None

    assert (service.post().status, effects()) == (201, ["job"])


def test_caught_error_in_a_nested_block_keeps_the_other_writes(service):
    @service.handle
    def handler(context):
        context.write("first")
        with transaction.atomic():
            context.write("outer")
            with contextlib.suppress(Exception), transaction.atomic():
                context.write("inner")
                context.write("first")
        with contextlib.suppress(Exception):
            context.write("first")

    assert (service.post().status, effects()) == (201, ["first", "outer"])


def test_model_can_go_on_after_the_driver_refused_a_value(service):
    @service.handle
    def handler(context):
        context.write("first")
        with contextlib.suppress(Exception), transaction.mark_for_rollback_on_error():
            connection.cursor().execute("INSERT INTO effects VALUES (%s)", ["\0"])

    assert (service.post().status, effects()) == (201, ["first"])


def test_savepoint_of_the_view_can_have_any_name(service):
    @service.handle
    def handler(context):
        context.write("kept")
        with transaction.atomic():
            context.execute("SAVEPOINT statement")
            context.write("undone")
            context.write("undone too")
            context.execute("ROLLBACK TO SAVEPOINT statement")

    assert (service.post().status, effects()) == (201, ["kept"])


def copy_a_duplicate():
    with connection.cursor() as cursor:
        if hasattr(cursor, "copy_expert"):  # psycopg 2
            cursor.copy_expert("COPY effects FROM STDIN", io.StringIO("first\n"))
        else:
            with cursor.copy("COPY effects FROM STDIN") as copy:
                copy.write("first\n")


def test_view_can_go_on_after_a_failed_copy(service):
    @service.handle
    def handler(context):
        context.write("first")
        with contextlib.suppress(Exception):
            copy_a_duplicate()
        context.write("later")

    assert (service.post().status, effects()) == (201, ["first", "later"])


@pytest.mark.parametrize(
    "accident",
    [lambda: connection.connection.rollback(), lambda: connection.connect()],
    ids=["rollback of the driver", "new connection"],
)
def test_view_that_breaks_the_transaction_commits_nothing(service, accident):
    @service.handle
    def handler(context):
        context.write("first")
        for action in accident, lambda: context.write("later"):
            with contextlib.suppress(Exception):
                action()

    assert (service.post().status, effects(), stored_keys()) == (500, [], 0)


def roll_back_to_a_savepoint(context, statement):
    savepoint = connection.savepoint()
    with contextlib.suppress(IntegrityError):
        context.execute(statement)
    transaction.savepoint_rollback(savepoint)


@pytest.mark.parametrize("statement", [insert("undone"), "SELECT add_row('undone')"])
@pytest.mark.parametrize("earlier_writes", [0, 51])
def test_savepoint_without_atomic_that_cannot_undo_a_write_commits_nothing(
    service, caplog, statement, earlier_writes
):
    sql(f"CREATE OR REPLACE FUNCTION add_row(text) RETURNS void LANGUAGE sql AS $${insert('a')}$$")

    @service.handle
    def handler(context):
        for number in range(earlier_writes):
            context.write(number)
        roll_back_to_a_savepoint(context, statement)

    assert (service.post().status, effects(), stored_keys()) == (500, [], 0)
    assert "savepoint_rollback() outside of atomic()" in caplog.text


@pytest.mark.parametrize("statement", [insert("kept"), "SELECT lower('A')"], ids=["fails", "reads"])
def test_savepoint_without_atomic_that_has_nothing_to_undo_works(service, statement):
    @service.handle
    def handler(context):
        context.write("kept")
        roll_back_to_a_savepoint(context, statement)
        savepoint = connection.savepoint()
        context.write("later")
        transaction.savepoint_commit(savepoint)

    assert (service.post().status, effects()) == (201, ["kept", "later"])


@pytest.mark.parametrize(
    "undo",
    [
        lambda context: roll_back_to_a_savepoint(context, insert("undone")),
        lambda context: transaction.set_rollback(True),
    ],
    ids=["savepoint", "set_rollback"],
)
def test_view_that_undoes_its_writes_without_atomic_can_send_an_error(service, undo):
    service.handle(lambda context: context.write("order") or undo(context) or Response(409))
    assert (service.post().status, effects(), stored_keys()) == (409, [], 1)


@pytest.mark.parametrize("is_taken_back, status", [(False, 500), (True, 201)])
def test_success_after_set_rollback_without_atomic_commits_nothing(
    service, caplog, is_taken_back, status
):
    @service.handle
    def handler(context):
        context.write("order")
        transaction.set_rollback(True)
        assert transaction.get_rollback()
        transaction.set_rollback(not is_taken_back)

    assert (service.post().status, len(effects())) == (status, is_taken_back)
    assert ("set_rollback(True) outside of atomic()" in caplog.text) != is_taken_back


def test_savepoint_and_set_rollback_inside_of_atomic_undo_their_writes(service):
    @service.handle
    def handler(context):
        with transaction.atomic():
            context.write("kept")
            roll_back_to_a_savepoint(context, insert("undone"))
        with transaction.atomic():
            context.write("undone")
            transaction.set_rollback(True)

    assert (service.post().status, effects()) == (201, ["kept"])
