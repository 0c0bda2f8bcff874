"""All uses of names that SQLAlchemy does not document.

tests/versions.sh tests these uses with the oldest and the newest versions.
"""

import contextlib
import functools
import sys
from collections.abc import Callable, Iterator
from typing import Any, NoReturn, Protocol


def sqlalchemy_connection(engine: Any, pooled: Any) -> Any:
    """A Connection on this one. After an error it must not take another one from the engine."""
    return engine._connection_cls(engine, connection=pooled, _allow_revalidate=False)


def sqlalchemy_is_outside_of_transaction(connection: Any) -> bool:
    """In SQLAlchemy 1.4 a statement does not begin one, unless the engine has future=True."""
    return not getattr(connection, "_is_future", True) and not connection.in_transaction()


def sqlalchemy_can_await() -> bool:
    """Whether the caller runs in a greenlet, as all synchronous code of an AsyncEngine does."""
    return sys.modules["greenlet"].getcurrent().parent is not None


def sqlalchemy_pool_like(pool: Any, is_async: bool) -> Any:
    """An empty pool with the same settings and listeners.

    A copy holds a lock of threads during its first connection, where two tasks would deadlock.
    """
    like = pool.recreate()
    if is_async:
        like.dispatch.connect.for_modify(like.dispatch)._set_asyncio()
    return like


@contextlib.contextmanager
def sqlalchemy_handling_errors(connection: Any, sql: str) -> Iterator[None]:
    """Does what Connection.execute() does with an error of the driver.

    It raises SQLAlchemy's exception, and replaces all connections of the pool after a lost one.
    """
    try:
        yield
    except BaseException as error:
        connection._handle_dbapi_exception(error, sql, None, None, None)
        raise


def sqlalchemy_raise_as_adapter(dbapi: Any, error: Exception) -> NoReturn:
    """Raises an error of asyncpg as SQLAlchemy's adapter would, and any other one as it is."""
    if type(error).__module__.startswith("asyncpg."):
        dbapi._handle_exception(error)
    raise error


def sqlalchemy_pooled_of(context: Any) -> Any:
    """The connection from the pool that an ExecutionContext runs on."""
    return context._dbapi_connection


def sqlalchemy_is_server_side(context: Any) -> bool:
    return bool(getattr(context, "_is_server_side", False))


class SQLAlchemyWatch(Protocol):
    def connect(self, engine: Any, connect: Callable[[], Any]) -> Any:
        """In place of taking a connection from the pool."""

    def before_raw_access(self, engine: Any) -> None:
        """Somebody reads Connection.connection."""


def sqlalchemy_watch(watch: SQLAlchemyWatch) -> None:
    """No event tells of these calls, so this changes them for all engines."""
    module = sys.modules["sqlalchemy.engine"]
    raw_connection, get_pooled = module.Engine.raw_connection, module.Connection.connection.fget

    def watched_raw_connection(self: Any, *arguments: Any, **options: Any) -> Any:
        return watch.connect(self, lambda: raw_connection(self, *arguments, **options))

    def watched_get_pooled(self: Any) -> Any:
        watch.before_raw_access(self.engine)
        return get_pooled(self)

    module.Engine.raw_connection = functools.wraps(raw_connection)(watched_raw_connection)
    module.Connection.connection = property(watched_get_pooled)


def sqlalchemy_before_raw_connection(
    prepare: Callable[[Any], None], of_engine: bool = False
) -> None:
    """Gives a function each result of AsyncConnection.get_raw_connection(), in a greenlet.

    of_engine chooses AsyncEngine.raw_connection() instead. No event tells of these calls, and the
    classes have slots, so this changes them for all engines.
    """
    module = sys.modules["sqlalchemy.ext.asyncio"]
    kind = module.AsyncEngine if of_engine else module.AsyncConnection
    name = "raw_connection" if of_engine else "get_raw_connection"
    original = getattr(kind, name)

    @functools.wraps(original)
    async def get_raw_connection(self: Any) -> Any:
        pooled = await original(self)
        await sys.modules["sqlalchemy.util"].greenlet_spawn(prepare, pooled)
        return pooled

    setattr(kind, name, get_raw_connection)


class SQLAlchemyAdapter:
    """After an error, the dialect for asyncpg asks _connection whether it is closed."""

    @property
    def native(self) -> Any:
        raise NotImplementedError

    @property
    def _connection(self) -> Any:
        return self.native
