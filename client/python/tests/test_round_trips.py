"""Our statements share round trips, and the handler does not notice that."""

import contextlib
import itertools

import django.db
import pytest
from database import effects, insert, sql
from django.test.utils import CaptureQueriesContext
from ways import autocommit_of

IS_PSYCOPG3 = django.db.connection.Database.__name__ == "psycopg"
UNIQUE = itertools.count()

only_django = pytest.mark.parametrize("kind", ["django"])


@pytest.fixture
def orders():
    sql("CREATE TABLE customers (id integer PRIMARY KEY)")
    sql("CREATE TABLE orders (customer integer REFERENCES customers INITIALLY DEFERRED)")
    yield
    sql("DROP TABLE orders, customers")


def execute(statement, *values):
    """Returns all that a view of Django can learn from a statement."""
    with CaptureQueriesContext(
        django.db.connection
    ) as log, django.db.connection.cursor() as cursor:
        try:
            cursor.execute(statement, values or None)
            rows = cursor.fetchall() if cursor.description else None
            outcome = rows, cursor.rowcount, cursor.statusmessage
        except Exception as error:
            outcome = type(error), str(error), type(getattr(error.__cause__, "__context__", None))
    return outcome, [query["sql"] for query in log.captured_queries]


def test_typical_handler_in_autocommit_mode(orders, proxy, service, kind):
    @service.handle
    def handler(context):
        with autocommit_of(service) as execute:
            for _ in range(5):
                execute("SELECT count(*) FROM effects")
            for _ in range(3):
                execute("INSERT INTO orders VALUES (NULL)")

    for _ in range(6):  # psycopg 3 prepares a statement for its sixth run, in a round trip
        service.post()
    before = proxy.round_trips
    assert service.post().status == 201
    # A connection of SQLAlchemy in autocommit mode sends each savepoint by itself.
    expected = (13 if IS_PSYCOPG3 else 19) if kind == "django" else 23
    assert proxy.round_trips - before == expected


@only_django
@pytest.mark.parametrize(
    "statement, good, bad",
    [
        ("SELECT name FROM effects WHERE 1 = %s", "1", "one"),
        ("SELECT 1 / %s", 1, 0),
        ("SELECT %s", "100%", "\0"),
        ("SELECT %s", 1, object()),
        ("SELECT 1 WHERE 1 IN (%s)", 1, ()),
        ("SELECT INTERVAL %s", "1 day", 1),
        ("SELEC %s", 1, 1),
        ("SELECT FROM FROM %s", 1, 1),
        ("SELECT $1 + %s", 1, 1),
        ("SELECT 1; SELECT %s", 2, 2),
        ("UPDATE effects SET name = name WHERE 1 / %s = 1 RETURNING name", 1, 0),
        ("INSERT INTO orders VALUES (%s)", None, 7),
    ],
)
def test_view_sees_the_same_as_without_a_key(orders, service, statement, good, bad):
    seen = []

    @service.handle
    def handler(context):
        context.write("order")
        outcomes = [execute(statement, value) for value in (good, good, bad, bad, good)]
        # The context of a deferred violation names the statement that has checked it.
        seen.append([str(one).partition("CONTEXT")[0].rstrip("\\n") for one in outcomes])

    assert service.post(False).status == 201
    sql("DELETE FROM effects")
    assert (service.post().status, effects()) == (201, ["order"])
    if "orders" in statement:
        seen = [[one.partition("DETAIL")[0] for one in outcomes] for outcomes in seen]
    assert seen[1] == seen[0]


@only_django
def test_trigger_sees_only_the_statement_of_the_view(service):
    statement = "INSERT INTO effects VALUES (current_query())"

    @service.handle
    def handler(context):
        for _ in range(2):
            context.execute("DELETE FROM effects")
            context.execute(statement)

    assert (service.post().status, effects()) == (201, [statement])


@only_django
def test_failed_read_keeps_a_write_through_the_driver(service):
    @service.handle
    def handler(context):
        for divisor in 1, 1, 0:
            django.db.connection.connection.cursor().execute(insert(next(names)))
            execute("SELECT 1 / %s", divisor)

    names = iter("abc")
    assert (service.post().status, effects()) == (201, ["a", "b", "c"])


@only_django
def test_syntax_error_that_depends_on_a_value_loses_no_write(service):
    """The server parses a whole message first, so a savepoint in front of it would be missing."""
    statement = f"SELECT {next(UNIQUE)} -- %s"

    @service.handle
    def handler(context):
        execute(statement, "harmless")
        context.write("order")
        execute(statement, "two\nlines")

    assert (service.post().status, effects()) == (201, ["order"])


@only_django
def test_commit_through_the_driver_before_a_read_is_no_success(service):
    @service.handle
    def handler(context):
        execute("SELECT 1")
        with contextlib.suppress(Exception):
            django.db.connection.connection.cursor().execute("ROLLBACK; BEGIN")
        execute("SELECT 1")

    assert service.post().status == 500


@only_django
def test_statement_that_is_larger_than_the_buffer_of_its_socket(service):
    @service.handle
    def handler(context):
        with django.db.connection.cursor() as cursor:
            cursor.execute("INSERT INTO effects SELECT length(%s)", ["x" * 20_000_000])

    assert (service.post().status, effects()) == (201, ["20000000"])
