"""Sessions and connections of SQLAlchemy that share the connection of a request."""

import contextlib
import io

import pytest
import sqlalchemy
from database import effects, insert, new_key, sql
from services import WITH_SQLALCHEMY, Response
from sqlalchemy import text

import pg_idempotency.flask

WRITE_IN_A_FUNCTION = """
CREATE OR REPLACE FUNCTION add_effect(text) RETURNS integer LANGUAGE sql
AS 'INSERT INTO effects VALUES ($1) RETURNING 1'"""


@pytest.fixture(params=["flask", "fastapi-async"])
def kind(request):
    return request.param


@pytest.fixture(autouse=True)
def function():
    sql(WRITE_IN_A_FUNCTION)


def write(session, name):
    session.execute(text(insert(name)))


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
@pytest.mark.parametrize("query", ["SELECT lower('A')", "SELECT name FROM effects FOR UPDATE"])
def test_reader_that_closes_keeps_the_writes_of_another_session(service, query):
    @service.handle
    def handler(context):
        with service.session() as writer:
            write(writer, "order")
            with service.session() as reader:
                reader.execute(text(query))
                write(writer, "line")
            writer.commit()

    assert (service.post().status, effects()) == (201, ["line", "order"])


def test_sessions_can_commit_in_the_order_in_which_they_began(service):
    @service.handle
    def handler(context):
        with service.session() as first, service.session() as second:
            write(first, "first")
            write(second, "second")
            first.commit()
            second.commit()

    assert (service.post().status, effects()) == (201, ["first", "second"])


def test_rollback_undoes_the_write_of_a_function(service):
    @service.handle
    def handler(context):
        with service.session() as writer, service.session() as other:
            write(writer, "kept")
            other.execute(text("SELECT add_effect('undone')"))
            other.rollback()
            writer.commit()

    assert (service.post().status, effects()) == (201, ["kept"])


@pytest.mark.parametrize("statement", [insert("line"), "SELECT add_effect('line')"])
def test_rollback_that_takes_another_write_along_commits_nothing(service, statement, caplog):
    @service.handle
    def handler(context):
        with service.session() as writer, service.session() as other:
            write(writer, "order")
            write(other, "undone")
            writer.execute(text(statement))
            other.rollback()
            writer.commit()

    assert (service.post().status, effects()) == (500, [])
    assert "Close the first session" in caplog.text


def test_caught_error_in_a_nested_transaction_keeps_the_other_writes(service):
    @service.handle
    def handler(context):
        with service.session() as session, session.begin():
            write(session, "order")
            with contextlib.suppress(sqlalchemy.exc.IntegrityError), session.begin_nested():
                write(session, "undone")
                write(session, "order")
            write(session, "line")

    assert (service.post().status, effects()) == (201, ["line", "order"])


def test_another_session_can_write_after_a_failed_statement(service):
    @service.handle
    def handler(context):
        with service.session() as session:
            write(session, "undone")
            try:
                write(session, "undone")
            except sqlalchemy.exc.IntegrityError:
                context.write("error report")

    assert (service.post().status, effects()) == (201, ["error report"])


def test_commit_after_a_failed_statement_rolls_back_as_in_postgresql(service):
    @service.handle
    def handler(context):
        with service.engine.begin() as connection:
            write(connection, "order")
            with contextlib.suppress(sqlalchemy.exc.IntegrityError):
                write(connection, "order")
        context.write("later")

    assert (service.post().status, effects()) == (201, ["later"])


def test_savepoint_of_the_handler_can_have_any_name(service):
    @service.handle
    def handler(context):
        context.write("first")
        with service.engine.begin() as connection:
            for number in range(1, 5):
                connection.exec_driver_sql(f"SAVEPOINT sa_savepoint_{number}")
        with service.session() as session:
            write(session, "undone")
            for number in range(1, 5):
                session.execute(text(f"SAVEPOINT sa_savepoint_{number}"))

    assert (service.post().status, effects()) == (201, ["first"])


def test_session_in_autocommit_mode_needs_no_commit(service):
    @service.handle
    def handler(context):
        with service.session() as session:
            session.connection(execution_options={"isolation_level": "AUTOCOMMIT"})
            write(session, "order")

    assert (service.post().status, effects()) == (201, ["order"])


def leave_open(service, statement):
    connection = service.engine.connect()
    service.left_open = connection.begin()
    connection.execute(text(statement))


@pytest.mark.parametrize("statement", [insert("order"), "SELECT add_effect('order')"])
def test_success_with_a_write_on_an_open_connection_commits_nothing(service, statement, caplog):
    service.handle(lambda context: context.write("first") or leave_open(service, statement))
    assert (service.post().status, effects()) == (500, [])
    assert "neither committed nor closed" in caplog.text
    assert "atomic: False" in caplog.text


@pytest.mark.parametrize(
    "statement, status, rows", [("SELECT lower('A')", 201, ["first"]), (insert("order"), 409, [])]
)
def test_connection_can_stay_open_if_it_has_nothing_to_commit(service, statement, status, rows):
    @service.handle
    def handler(context):
        context.write("first")
        leave_open(service, statement)
        return Response(status)

    assert (service.post().status, effects()) == (status, rows)


@pytest.mark.parametrize("kind", ["flask"])
def test_failed_copy_keeps_the_other_writes(service):
    @service.handle
    def handler(context):
        context.write("first")
        with contextlib.suppress(Exception), service.engine.begin() as connection:
            cursor = connection.connection.cursor()
            cursor.copy_expert("COPY effects FROM STDIN", io.StringIO("undone\nfirst\n"))
        context.write("later")

    assert (service.post().status, effects()) == (201, ["first", "later"])


@pytest.mark.parametrize("kind", ["flask"])
def test_rollback_behind_the_back_of_the_package_commits_nothing(service):
    @service.handle
    def handler(context):
        context.write("first")
        with contextlib.suppress(Exception), service.engine.begin() as connection:
            connection.connection.cursor().connection.rollback()
        with contextlib.suppress(Exception):
            context.write("later")

    assert (service.post().status, effects()) == (500, [])


@pytest.mark.parametrize("kind", ["flask"])
def test_engine_of_another_application_keeps_its_own_database(service):
    other = sqlalchemy.create_engine("postgresql+psycopg2:///postgres")
    pg_idempotency.flask.idempotency(type(service.app)("other"), other, principal=str)

    @service.handle
    def handler(context):
        with other.connect() as connection:
            assert connection.scalar(text("SELECT current_database()")) == "postgres"

    assert service.post().status == 201
    other.dispose()


def test_nested_transaction_that_is_left_open_is_rolled_back(service):
    left_open = []

    @service.handle
    def handler(context):
        context.write("kept")
        left_open.append(service.session())
        left_open[0].begin_nested()
        write(left_open[0], "undone")

    assert (service.post().status, effects()) == (500, [])
    assert not left_open[0].in_transaction()


@pytest.mark.parametrize("reads_on, status", [(False, 409), (True, 500)])
def test_error_response_cannot_rest_on_a_lost_write(service, reads_on, status):
    @service.handle
    def handler(context):
        with service.session() as outer:
            write(outer, "undone")
            context.write("lost")
        if reads_on:
            context.execute("SELECT name FROM effects")
        return Response(409)

    assert (service.post(new_key()).status, effects()) == (status, [])
