"""A handler can use the connection of the driver, as the manual of SQLAlchemy shows."""

import asyncio
import contextlib

import psycopg2.extensions
import psycopg2.extras
import psycopg2.sql
import pytest
from database import effects, insert
from services import Response
from sqlalchemy import text
from ways import driver_of, handle_coroutine


@pytest.fixture
def kind():
    return "fastapi-async"


async def copy(driver, *names):
    await driver.copy_records_to_table("effects", records=[(name,) for name in names])


@pytest.mark.parametrize("is_first_statement", [True, False])
@pytest.mark.parametrize("status, rows", [(201, ["row"]), (409, [])])
def test_asyncpg_can_copy(service, is_first_statement, status, rows):
    @handle_coroutine(service)
    async def handler():
        async with service.async_engine.begin() as connection:
            if not is_first_statement:
                await connection.execute(text("SELECT 1"))
            await copy(await driver_of(connection), "row")
        return Response(status)

    assert (service.post().status, effects()) == (status, rows)


@pytest.mark.parametrize("is_protected", [True, False], ids=["key", "without the package"])
def test_asyncpg_commits_by_itself_until_the_first_statement(start, kind, is_protected):
    service = start(kind)

    @handle_coroutine(service)
    async def handler():
        async with service.async_engine.connect() as connection:
            driver = await driver_of(connection)
            await copy(driver, "before")
            await connection.execute(text(insert("undone")))
            await copy(driver, "undone too")
            await connection.rollback()
            async with driver.transaction():
                await copy(driver, "later")

    assert (service.post(is_protected).status, effects()) == (201, ["before", "later"])


def test_failed_copy_of_asyncpg_in_a_transaction_keeps_the_other_writes(service):
    @handle_coroutine(service)
    async def handler():
        for names in ["first"], ["undone", "first"], ["later"]:
            with contextlib.suppress(Exception):
                async with service.async_engine.begin() as connection:
                    await connection.execute(text("SELECT 1"))
                    await copy(await driver_of(connection), *names)

    assert (service.post().status, effects()) == (201, ["first", "later"])


@pytest.mark.parametrize("status, sent", [(201, 500), (422, 422)])
def test_failure_of_asyncpg_outside_of_a_transaction_is_no_success(service, caplog, status, sent):
    @handle_coroutine(service)
    async def handler():
        async with service.async_engine.connect() as connection:
            driver = await driver_of(connection)
            await copy(driver, "first")
            with contextlib.suppress(Exception):
                await copy(driver, "first")
        return Response(status)

    assert (service.post().status, effects()) == (sent, [])
    assert ("Run a statement through SQLAlchemy first" in caplog.text) == (sent == 500)


def test_parallel_tasks_can_copy(service):
    async def copy_one(name):
        async with service.async_engine.begin() as connection:
            await copy(await driver_of(connection), name)

    @handle_coroutine(service)
    async def handler():
        await asyncio.gather(*map(copy_one, "abc"))

    assert (service.post().status, effects()) == (201, ["a", "b", "c"])


@pytest.mark.parametrize("has_begun, status", [(True, 201), (False, 500)])
def test_driver_behind_sync_connection_needs_a_statement_first(service, caplog, has_begun, status):
    @handle_coroutine(service)
    async def handler():
        async with service.async_engine.begin() as connection:
            if has_begun:
                await connection.execute(text("SELECT 1"))
            await copy(connection.sync_connection.connection.driver_connection, "row")

    assert (service.post().status, len(effects())) == (status, has_begun)
    assert ("get_raw_connection()" in caplog.text) != has_begun


def test_error_response_undoes_the_writes_of_run_async(service):
    @service.handle
    def handler(context):
        with service.engine.begin() as connection:
            connection.connection.run_async(lambda driver: copy(driver, "undone"))
        return Response(409)

    assert (service.post().status, effects()) == (409, [])


@pytest.fixture
def on_psycopg2(start):
    return start("flask", engine_options={"url": "postgresql+psycopg2://"})


@pytest.mark.parametrize("name", ["driver_connection", "dbapi_connection"])
def test_functions_of_psycopg2_take_the_connection(on_psycopg2, keyed, name):
    words = psycopg2.extensions.new_type((25,), "WORDS", lambda value, _: value.split())
    statement = psycopg2.sql.SQL("INSERT INTO {} VALUES ({}) RETURNING CAST(name AS text)").format(
        psycopg2.sql.Identifier("effects"), psycopg2.sql.Literal("a b")
    )

    @on_psycopg2.handle
    def handler(context):
        with on_psycopg2.engine.begin() as connection:
            driver = getattr(connection.connection, name)
            psycopg2.extras.register_uuid(conn_or_curs=driver)
            psycopg2.extensions.register_type(words, driver)
            assert connection.exec_driver_sql(statement.as_string(driver)).scalar() == ["a", "b"]
            driver.string_types.pop(25)

    assert (on_psycopg2.post(keyed).status, effects()) == (201, ["a b"])


def test_connection_of_psycopg2_commits_and_rolls_back(on_psycopg2):
    @on_psycopg2.handle
    def handler(context):
        with on_psycopg2.engine.connect() as connection:
            driver = connection.connection.driver_connection
            driver.cursor().execute(insert("first"))
            driver.commit()
            with contextlib.suppress(LookupError), driver:
                driver.cursor().execute(insert("undone"))
                raise LookupError
            with driver:
                driver.cursor().execute(insert("later"))

    assert (on_psycopg2.post().status, effects()) == (201, ["first", "later"])
