"""Sessions and connections of SQLAlchemy that share the connection of a request."""
import contextlib
import io
import random

import pytest
import sqlalchemy
from database import effects, insert, sql
from services import WITH_SQLALCHEMY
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
def test_reader_that_closes_keeps_the_writes_of_another_session(service, keyed, query):
    @service.handle
    def handler(context):
        with service.session() as writer:
            write(writer, "order")
            with service.session() as reader:
                reader.execute(text(query))
                write(writer, "line")
            writer.commit()

    assert (service.post(keyed).status, effects()) == (201, ["line", "order"])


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
def test_rollback_that_takes_another_write_along_commits_nothing(service, keyed, statement, caplog):
    @service.handle
    def handler(context):
        with service.session() as writer, service.session() as other:
            write(writer, "order")
            write(other, "undone")
            writer.execute(text(statement))
            other.rollback()
            writer.commit()

    assert (service.post(keyed).status, effects()) == (500, [])
    assert "Close the first session" in caplog.text


def test_caught_error_in_a_nested_transaction_keeps_the_other_writes(service, keyed):
    @service.handle
    def handler(context):
        with service.session() as session, session.begin():
            write(session, "order")
            with contextlib.suppress(sqlalchemy.exc.IntegrityError), session.begin_nested():
                write(session, "undone")
                write(session, "order")
            write(session, "line")

    assert (service.post(keyed).status, effects()) == (201, ["line", "order"])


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


def test_commit_after_a_failed_statement_is_an_error(service, keyed):
    @service.handle
    def handler(context):
        with service.engine.begin() as connection:
            write(connection, "order")
            with contextlib.suppress(sqlalchemy.exc.IntegrityError):
                write(connection, "order")

    assert (service.post(keyed).status, effects()) == (500, [])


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


def test_commit_in_a_text_without_a_key_commits_nothing(service):
    service.handle(lambda context: context.execute(f"{insert('order')}; COMMIT"))
    assert (service.post(key=False).status, effects()) == (500, [])


def test_session_in_autocommit_mode_needs_no_commit(service):
    @service.handle
    def handler(context):
        with service.session() as session:
            session.connection(execution_options={"isolation_level": "AUTOCOMMIT"})
            write(session, "order")

    assert (service.post().status, effects()) == (201, ["order"])


def test_write_without_a_commit_is_rolled_back_with_a_warning(service, caplog):
    left_open = []

    @service.handle
    def handler(context):
        left_open.append(service.session())
        write(left_open[0], "order")

    assert (service.post().status, effects()) == (201, [])
    assert "Commit in the handler" in caplog.text


@pytest.mark.parametrize("kind", ["flask"])
def test_failed_copy_keeps_the_other_writes(service, keyed):
    @service.handle
    def handler(context):
        context.write("first")
        with contextlib.suppress(Exception), service.engine.begin() as connection:
            cursor = connection.connection.cursor()
            cursor.copy_expert("COPY effects FROM STDIN", io.StringIO("undone\nfirst\n"))
        context.write("later")

    assert (service.post(keyed).status, effects()) == (201, ["first", "later"])


@pytest.mark.parametrize("kind", ["flask"])
def test_rollback_of_the_driver_commits_nothing(service, keyed):
    @service.handle
    def handler(context):
        context.write("first")
        with contextlib.suppress(Exception), service.engine.begin() as connection:
            connection.connection.rollback()
        with contextlib.suppress(Exception):
            context.write("later")

    assert (service.post(keyed).status, effects()) == (500, [])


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


def run_random_program(service, seed):
    """Three sessions take turns. Their rows differ, so that they never wait for each other."""
    choice = random.Random(seed).choice
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(service.session()) for _ in range(3)]
        for number in range(12):
            session = choice(sessions)
            innermost = session.get_nested_transaction() or session
            action = choice(["write", "call", "read", "fail", "nest", "commit", "commit", "undo"])
            if action == "write":
                write(session, number)
            elif action == "call":
                session.execute(text(f"SELECT add_effect('{number}')"))
            elif action == "read":
                session.execute(text("SELECT lower('A')"))
            elif action == "fail":
                with contextlib.suppress(sqlalchemy.exc.DataError):
                    session.execute(text("SELECT 1 / 0"))
                innermost.rollback()
            elif action == "nest":
                session.begin_nested()
            elif action == "commit":
                innermost.commit()
            else:
                innermost.rollback()
        for session in sessions:
            while session.in_transaction() and choice([True, True, True, False]):
                session.commit()


@pytest.mark.parametrize("kind", ["flask"])
def test_random_sessions_commit_what_they_would_commit_alone(service):
    service.handle(lambda context: run_random_program(service, context.request.json))
    take_effects = "WITH gone AS (DELETE FROM effects RETURNING *) SELECT * FROM gone ORDER BY 1"
    statuses = []
    for seed in range(60):
        run_random_program(service, seed)
        expected = sql(take_effects)
        statuses.append(service.post(key=seed % 2 == 0, body=str(seed).encode()).status)
        assert (statuses[-1], sql(take_effects)) in [(201, expected), (500, [])], seed
    assert statuses.count(201) > 35
