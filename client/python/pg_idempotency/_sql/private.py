"""All uses of names that psycopg 3 does not document.

tests/versions.sh tests these uses with the newest version.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

BINARY = 1  # the format of a parameter or a result
COMMAND_OK, TUPLES_OK = 1, 2  # of libpq's ExecStatusType


def psycopg_run(native: Any, sql: str) -> Sequence[Sequence[Any]]:
    """Sends any number of statements without a cursor, and returns the rows of the last query."""
    return _rows_after(native, native.pgconn.send_query, _encoded(native, sql))


def psycopg_call(
    native: Any, sql: str, name: str | None, values: Iterable[object]
) -> Sequence[Sequence[Any]]:
    """Sends a query without a cursor, or the prepared statement of that name in its place.

    Each value is a string in ASCII, bytes or None.
    """
    pgconn = native.pgconn
    binary = [value.encode() if isinstance(value, str) else value for value in values]
    formats = [BINARY] * len(binary)
    if name is not None:
        send = pgconn.send_query_prepared
        return _rows_after(native, send, name.encode(), binary, formats, BINARY)
    text = _encoded(native, sql)
    return _rows_after(native, pgconn.send_query_params, text, binary, None, formats, BINARY)


def _rows_after(
    native: Any, send: Callable[..., None], *arguments: object
) -> Sequence[Sequence[Any]]:
    """The documented methods of pgconn would block signals and gevent, whereas wait() does not."""
    with native.lock:
        send(*arguments)
        results = native.wait(sys.modules["psycopg.generators"].execute(native.pgconn))
    rows: Sequence[Sequence[Any]] = []
    for result in results:
        if result.status == TUPLES_OK:
            loader = sys.modules["psycopg.adapt"].Transformer(native)
            loader.set_pgresult(result)
            rows = loader.load_rows(0, result.ntuples, tuple)
        elif result.status != COMMAND_OK:
            raise sys.modules["psycopg.errors"].error_from_result(result, native.info.encoding)
    return rows


def _encoded(native: Any, sql: str) -> bytes:
    return sql.encode("ascii" if sql.isascii() else native.info.encoding)


def psycopg_queue(native: Any, pipeline: Any, statement: str) -> None:
    """libpq keeps it for the next packet, whereas a cursor would wake the server for it."""
    pipeline.pgconn.send_query_params(_encoded(native, statement), None)
    pipeline.result_queue.append(None)  # psycopg raises its error, and drops any other result


def psycopg_end_without_flush(pipeline: Any) -> None:
    """Newer versions of psycopg end a pipeline with Sync and Flush, although Sync flushes too.

    Each message stops the server's timer for idle_in_transaction_session_timeout, and only Sync
    starts it again. So a handler that hangs would keep its key and its locks.
    """
    fetch = pipeline._fetch_gen

    def send_and_fetch(flush: bool) -> Iterator[Any]:
        # The end of a large statement is still in the buffer of libpq.
        if pipeline.pgconn.status == sys.modules["psycopg.pq"].ConnStatus.OK:
            yield from sys.modules["psycopg.generators"].send(pipeline.pgconn)
        yield from fetch(flush=False)

    pipeline._fetch_gen = send_and_fetch


@functools.cache
def psycopg_has_known_pipelines() -> bool:
    """We need a method, a queue and a function that psycopg does not document."""
    kind = sys.modules["psycopg"].Pipeline
    fetch = getattr(kind, "_fetch_gen", None)
    is_known = fetch is not None and list(inspect.signature(fetch).parameters) == ["self", "flush"]
    can_send = hasattr(sys.modules.get("psycopg.generators"), "send")
    has_queue = any("result_queue" in getattr(base, "__annotations__", ()) for base in kind.__mro__)
    return is_known and can_send and has_queue and kind.is_supported()
