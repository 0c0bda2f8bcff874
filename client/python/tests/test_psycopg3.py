"""SQLAlchemy with psycopg 3. That needs SQLAlchemy 2."""

import contextlib
import importlib

import pytest
import sqlalchemy
from database import effects, insert
from services import SERVICES, AsyncFastAPI, Response
from sqlalchemy.ext.asyncio import create_async_engine
from ways import driver_of, handle_coroutine

__test__ = not sqlalchemy.__version__.startswith("1.")

URL = "postgresql+psycopg://"


class AsyncPsycopg(AsyncFastAPI):
    def create_engine(self, options):
        self.async_engine = create_async_engine(URL, **options)
        self.engine = self.async_engine.sync_engine
        return self.async_engine


@pytest.fixture
def psycopg():
    return importlib.import_module("psycopg")


@pytest.fixture
def service(start):
    return start("flask", engine_options={"url": URL})


@pytest.fixture
def async_service(start, monkeypatch):
    monkeypatch.setitem(SERVICES, "psycopg-async", AsyncPsycopg)
    return start("psycopg-async")


@contextlib.contextmanager
def driver_connection(service):
    with service.engine.connect() as connection:
        yield connection.connection.driver_connection


@pytest.mark.parametrize("threshold", [0, 1])
def test_driver_can_prepare_every_statement(start, keyed, threshold):
    options = {"url": URL, "connect_args": {"prepare_threshold": threshold}}
    service = start("flask", engine_options=options)

    @service.handle
    def handler(context):
        for _ in range(3):
            with contextlib.suppress(sqlalchemy.exc.IntegrityError):
                context.write(service.runs)

    assert ([service.post(keyed).status for _ in range(2)], effects()) == ([201] * 2, ["1", "2"])


def test_type_can_be_fetched(service, psycopg, keyed):
    @service.handle
    def handler(context):
        with driver_connection(service) as driver:
            assert psycopg.types.TypeInfo.fetch(driver, "missing") is None
            oid = psycopg.types.TypeInfo.fetch(driver, "text").oid
            driver.execute(psycopg.sql.SQL(insert(oid)).as_string(driver))
            driver.commit()

    assert (service.post(keyed).status, effects()) == (201, ["25"])


def test_blocks_of_the_driver_commit_and_roll_back(service, psycopg, keyed):
    @service.handle
    def handler(context):
        with driver_connection(service) as driver:
            with driver.transaction():
                driver.execute(insert("first"))
                with contextlib.suppress(psycopg.IntegrityError), driver.transaction():
                    driver.execute(insert("undone"))
                    driver.execute(insert("first"))
                driver.execute(insert("later"))
            with driver.transaction():
                driver.execute(insert("undone"))
                raise psycopg.Rollback
            driver.execute(insert("not committed"))
            with driver.transaction():
                driver.execute(insert("not committed either"))

    assert (service.post(keyed).status, effects()) == (201, ["first", "later"])


def test_stream_that_is_not_read_to_its_end_keeps_the_writes(service, keyed):
    @service.handle
    def handler(context):
        with driver_connection(service) as driver:
            driver.execute(insert("order"))
            rows = driver.cursor().stream("VALUES (1), (2)")
            next(rows)
            rows.close()
            driver.commit()

    assert (service.post(keyed).status, effects()) == (201, ["order"])


async def copy(driver, name):
    async with driver.cursor().copy("COPY effects FROM STDIN") as rows:
        await rows.write_row([name])


@pytest.mark.parametrize("status, rows", [(201, ["row"]), (409, [])])
def test_asynchronous_driver_can_copy(async_service, psycopg, status, rows):
    @handle_coroutine(async_service)
    async def handler():
        async with async_service.async_engine.begin() as connection:
            driver = await driver_of(connection)
            assert (await psycopg.types.TypeInfo.fetch(driver, "text")).oid == 25
            await copy(driver, "row")
        return Response(status)

    assert (async_service.post().status, effects()) == (status, rows)


def test_block_of_the_asynchronous_driver_is_not_dropped_in_silence(async_service, caplog):
    @handle_coroutine(async_service)
    async def handler():
        async with async_service.async_engine.connect() as connection:
            driver = await driver_of(connection)
            async with driver.transaction():
                await copy(driver, "row")

    assert (async_service.post().status, effects()) == (500, [])
    assert "Run a statement through SQLAlchemy first" in caplog.text


@pytest.mark.parametrize("kind", ["flask", "psycopg-async"])
def test_connections_of_a_creator_keep_their_transactions(start, monkeypatch, psycopg, kind):
    """A creator can take its connections from a pool, where the application gets them next."""
    made = []

    def connect():
        made.append(psycopg.connect())
        return made[-1]

    async def connect_async():
        made.append(await psycopg.AsyncConnection.connect())
        return made[-1]

    monkeypatch.setitem(SERVICES, "psycopg-async", AsyncPsycopg)
    options = {"url": URL, "creator": connect} if kind == "flask" else {}
    service = start(kind, atomic=False, engine_options=options or {"async_creator": connect_async})
    service.handle(lambda _: service.execute(insert("order")))
    assert service.post(True).status == 201
    assert {connection.autocommit for connection in made} == {False}


def test_async_driver_sees_its_mark(start, monkeypatch, caplog):
    monkeypatch.setitem(SERVICES, "psycopg-async", AsyncPsycopg)
    service = start("psycopg-async", atomic=False)
    service.handle(lambda _: service.execute(insert("order")))
    assert (service.post(True).status, effects()) == (201, ["order"])
    assert "without a write" not in caplog.text
