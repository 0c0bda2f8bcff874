"""The commit of a handler has the effects of a real one, although it only ends a savepoint."""

import contextlib

import django.db
import pytest
import sqlalchemy
from conftest import ROOT, run
from database import effects, insert, new_key, sql
from services import WITH_SQLALCHEMY, Response
from ways import autocommit_of, transaction_of

ORDERS = """
CREATE TABLE customers (id integer PRIMARY KEY);
CREATE TABLE orders (customer integer REFERENCES customers DEFERRABLE INITIALLY DEFERRED)"""


def test_read_only_transaction_ends_with_its_commit(service):
    @service.handle
    def handler(context):
        context.write("order")
        context.execute("SET TRANSACTION READ ONLY")

    assert (service.post().status, effects()) == (201, ["order"])


def test_statement_that_needs_a_transaction_of_its_own_commits_nothing(service, caplog):
    @service.handle
    def handler(context):
        context.write("order")
        with contextlib.suppress(Exception):
            context.execute("VACUUM effects")

    assert (service.post().status, effects()) == (500, [])
    assert "cannot run inside of the transaction" in caplog.text
    assert "atomic: False" in caplog.text


@pytest.mark.parametrize("statement, count", [(insert("failed login"), 1), ("SELECT now()", 0)])
def test_error_response_that_undoes_a_commit_gets_one_warning(service, caplog, statement, count):
    @service.handle
    def handler(context):
        context.execute(statement)
        return Response(403)

    assert [service.post().status for _ in range(2)] == [403, 403]
    assert caplog.text.count("rolled back writes that the handler had committed") == count


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_session_can_be_bound_to_a_connection(service, keyed):
    @service.handle
    def handler(context):
        with service.engine.begin() as connection, sqlalchemy.orm.Session(connection) as session:
            session.execute(sqlalchemy.text(insert("order")))
            session.commit()

    assert (service.post(keyed).status, effects()) == (201, ["order"])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_handler_can_inspect_the_engine(service):
    @service.handle
    def handler(context):
        assert sqlalchemy.inspect(service.engine).has_table("effects")

    assert service.post().status == 201


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
@pytest.mark.parametrize(
    "of_engine, of_session, status",
    [
        ("READ COMMITTED", "READ COMMITTED", 201),
        ("SERIALIZABLE", "REPEATABLE READ", 201),
        ("READ COMMITTED", "SERIALIZABLE", 500),
    ],
)
def test_isolation_level_of_a_session_cannot_be_stricter(
    start, kind, of_engine, of_session, status
):
    service = start(kind, engine_options={"isolation_level": of_engine})

    @service.handle
    def handler(context):
        with service.session() as session:
            session.connection(execution_options={"isolation_level": of_session})
            session.execute(sqlalchemy.text(insert("order")))
            session.commit()

    assert (service.post().status, len(effects())) == (status, status == 201)


@pytest.mark.parametrize(
    "level, status", [("read committed", 201), ("REPEATABLE READ", 201), ("SERIALIZABLE", 500)]
)
def test_isolation_level_as_sql_cannot_be_stricter(start, kind, monkeypatch, level, status):
    monkeypatch.setenv("PGOPTIONS", r"-c default_transaction_isolation=repeatable\ read")
    django.db.connection.close()
    options = {"engine_options": {"isolation_level": "REPEATABLE READ"}}
    service = start(kind, **(options if kind in WITH_SQLALCHEMY else {}))

    @service.handle
    def handler(context):
        with transaction_of(service) as execute:
            execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
            execute(insert("order"))

    assert (service.post().status, len(effects())) == (status, status == 201)


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
@pytest.mark.parametrize(
    "options",
    [{"isolation_level": "AUTOCOMMIT"}, {"execution_options": {"isolation_level": "AUTOCOMMIT"}}],
    ids=["engine", "execution options"],
)
def test_engine_can_be_in_autocommit_mode(start, kind, options):
    service = start(kind, engine_options=dict(options))

    @service.handle
    def handler(context):
        with service.session() as session:
            session.execute(sqlalchemy.text(insert(service.runs)))
        return Response(409 if service.runs == 3 else 201)

    key = new_key()
    statuses = [service.post(one).status for one in (key, key, False, True, False)]
    assert (statuses, effects()) == ([201, 201, 201, 409, 201], ["1", "2", "4"])


@pytest.fixture(scope="module")
def sql_only_database(server):
    """The SQL-only installation checks for an open key with a deferred constraint."""
    sql("CREATE DATABASE sql_only", database="postgres")
    run(ROOT / "migrations/migrate", "portable", "dbname=sql_only")
    sql(f"CREATE TABLE effects (name text); {ORDERS}", database="sql_only")
    return "sql_only"


@pytest.fixture
def sql_only(sql_only_database, monkeypatch):
    django.db.connection.close()
    monkeypatch.setenv("PGDATABASE", sql_only_database)
    monkeypatch.setitem(django.db.connection.settings_dict, "NAME", sql_only_database)
    sql("TRUNCATE effects, orders, customers")
    yield
    django.db.connection.close()


@pytest.mark.parametrize("way", [transaction_of, autocommit_of])
def test_handler_can_check_all_constraints_in_the_sql_only_installation(sql_only, service, way):
    @service.handle
    def handler(context):
        with way(service) as execute:
            execute(insert("order"))
            execute("SET CONSTRAINTS ALL IMMEDIATE")
        with transaction_of(service) as execute:
            execute("INSERT INTO orders VALUES (1)")
            with pytest.raises((django.db.IntegrityError, sqlalchemy.exc.IntegrityError)):
                execute("set constraints all /* now */ immediate;")

    assert (service.post().status, effects()) == (201, ["order"])


@pytest.mark.parametrize("kind", ["django"])
def test_view_can_call_check_constraints_in_the_sql_only_installation(sql_only, service):
    @service.handle
    def handler(context):
        with django.db.transaction.atomic():
            django.db.connection.check_constraints()
            context.execute("INSERT INTO orders VALUES (1)")
            context.execute("INSERT INTO customers VALUES (1)")
            context.execute(f"SET CONSTRAINTS ALL IMMEDIATE; {insert('a; b')}")

    assert (service.post().status, effects()) == (201, ["a; b"])
