"""The server checks deferred constraints where the handler would have committed."""

import contextlib
import functools

import django.db
import pytest
import sqlalchemy
from conftest import MIGRATE, ROOT, run
from database import effects, insert, sql
from services import WITH_SQLALCHEMY
from ways import autocommit_of, transaction_of

VIOLATION = (django.db.IntegrityError, sqlalchemy.exc.IntegrityError)
ORDERS = "CREATE TABLE orders (customer integer CONSTRAINT known REFERENCES customers {})"
DEFERRED, IMMEDIATE = "INITIALLY DEFERRED", "DEFERRABLE INITIALLY IMMEDIATE"
ORPHAN = "INSERT INTO orders VALUES (1)"
CUSTOMER = "INSERT INTO customers VALUES (1)"


@functools.cache
def database_with(installation):
    """PUBLIC may not use the schema of the SQL-only installation here."""
    name = f"deferred_{installation}"
    sql(f"CREATE DATABASE {name}", database="postgres")
    options = ["--schema", "idempotency"] if installation == "portable" else []
    run(ROOT / "migrations/migrate", *options, MIGRATE[installation], f"dbname={name}")
    sql("CREATE TABLE effects (name text)", database=name)
    sql("CREATE TABLE customers (id integer PRIMARY KEY)", database=name)
    return name


@pytest.fixture(params=MIGRATE)
def database(request, monkeypatch):
    name = database_with(request.param)
    django.db.connection.close()
    with monkeypatch.context() as patch:
        patch.setenv("PGDATABASE", name)
        patch.setitem(django.db.connection.settings_dict, "NAME", name)
        patch.setattr("pg_idempotency.django._stores", {})
        yield
        django.db.connection.close()
        sql("DROP TABLE IF EXISTS orders, invoices; DELETE FROM effects; DELETE FROM customers")


def write_around_violation(context):
    context.write("before")
    with pytest.raises(VIOLATION):
        context.execute(ORPHAN)
    context.write("later")


def test_constraint_that_is_created_between_two_requests_is_checked(database, service):
    service.handle(lambda context: write_around_violation(context) if service.runs > 1 else None)
    service.post()
    sql(ORDERS.format(DEFERRED))
    assert (service.post().status, effects()) == (201, ["before", "later"])


def test_constraint_that_the_handler_creates_is_checked(database, service):
    @service.handle
    def handler(context):
        context.execute(ORDERS.format(DEFERRED))
        write_around_violation(context)

    assert (service.post().status, effects()) == (201, ["before", "later"])


@pytest.mark.parametrize("kind", WITH_SQLALCHEMY)
def test_transaction_without_a_key_is_checked(database, service):
    sql(ORDERS.format(DEFERRED))
    service.handle(write_around_violation)
    assert (service.post(False).status, effects()) == (201, ["before", "later"])


def test_handler_can_have_a_role_without_our_privileges(database, service):
    sql(f"{ORDERS.format(DEFERRED)}; GRANT ALL ON orders, effects TO pg_monitor")

    @service.handle
    def handler(context):
        with pytest.raises(VIOLATION), transaction_of(service) as execute:
            execute("SET LOCAL ROLE pg_monitor")
            execute(ORPHAN)
        with transaction_of(service) as execute:
            execute("SET LOCAL ROLE pg_monitor")
            execute(insert("order"))

    assert (service.post().status, effects()) == (201, ["order"])


@pytest.mark.parametrize("sets_mode", [False, True], ids=["after a check", "after SET CONSTRAINTS"])
def test_immediate_constraint_stays_immediate(database, service, sets_mode):
    sql(ORDERS.format(IMMEDIATE))

    @service.handle
    def handler(context):
        with transaction_of(service) as execute:
            execute("SET CONSTRAINTS ALL DEFERRED" if sets_mode else ORPHAN.replace("1", "NULL"))
        with contextlib.suppress(*VIOLATION), transaction_of(service) as execute:
            execute(ORPHAN)
            execute(CUSTOMER)
            execute(insert("too late"))

    assert (service.post().status, effects()) == (201, [])


def test_constraints_with_one_name_keep_their_own_modes(database, service):
    sql(ORDERS.format(DEFERRED))
    sql(ORDERS.format(IMMEDIATE).replace("orders", "invoices"))

    @service.handle
    def handler(context):
        context.execute("INSERT INTO orders VALUES (NULL)")
        with transaction_of(service) as execute:
            execute(ORPHAN)
            execute(CUSTOMER)
            execute(insert("order"))

    assert (service.post().status, effects()) == (201, ["order"])


@contextlib.contextmanager
def renamed(*functions):
    def rename(old, new):
        (function,) = sql("SELECT oid::regprocedure::text FROM pg_proc WHERE proname = %s", old)
        sql(f"ALTER ROUTINE {function} RENAME TO {new}")

    for name in functions:
        rename(name, f"{name}_gone")
    try:
        yield
    finally:
        for name in functions:
            rename(f"{name}_gone", name)


@pytest.mark.parametrize("database", ["extension"], indirect=True)
def test_check_that_cannot_run_is_not_taken_for_a_violation(database, service):
    sql(ORDERS.format(DEFERRED))

    @service.handle
    def handler(context):
        with contextlib.suppress(Exception), autocommit_of(service) as execute:
            execute(insert(service.runs))

    assert service.post().status == 201
    with renamed("idempotency_check_deferred"):
        assert service.post().status == 500
    assert (service.post().status, effects()) == (201, ["1", "3"])
