"""The Runner for an event loop. It runs blocking code in SQLAlchemy's greenlet or in a thread."""

import asyncio
import concurrent.futures
import contextlib
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, cast

import anyio
from sqlalchemy.util import await_only, greenlet_spawn
from starlette.concurrency import run_in_threadpool

from pg_idempotency._exchange.runner import Report, Runner
from pg_idempotency._fastapi import threads
from pg_idempotency._servers import hang_ups
from pg_idempotency._sqlalchemy import private
from pg_idempotency._transaction.event_loops import is_on_event_loop, running_task


class LoopRunner(Runner):
    _backend = "asyncio"  # as AnyIO calls it

    def __init__(self, has_async_engine: bool, admit: Callable[[], Awaitable[None]]) -> None:
        self._begin: Any = greenlet_spawn if has_async_engine else threads.run_to_begin
        self._query: Any = greenlet_spawn if has_async_engine else threads.run_at_once
        self._run_hook: Callable[..., Awaitable[object]] = run_in_threadpool
        self._admit = admit
        self._has_async_engine = has_async_engine
        self.pause_takes_thread = not has_async_engine  # threads.admitted() can reserve one
        self._task = running_task()  # of the request

    def start(self, coroutine: Coroutine[Any, Any, object]) -> object:
        return coroutine

    def for_caller(self) -> Runner:
        """A plain endpoint runs in a thread, where nothing can be awaited."""
        return self if is_on_event_loop() else Runner()

    def query_for_caller(self, function: Callable[[], object]) -> object:
        if is_on_event_loop():
            return self.query(function)
        if self._has_async_engine and self._task is not None:
            loop = self._task.get_loop()  # the connections belong to it
            return asyncio.run_coroutine_threadsafe(self.query(function), loop).result()
        return function()

    async def admit(self) -> None:
        await self._admit()

    async def begin[T](self, function: Callable[[], T]) -> T:
        return cast(T, await self._begin(function))

    async def query[T](self, function: Callable[[], T]) -> T:
        return cast(T, await self._query(function))

    async def commit(self, function: Callable[[], None], give_up: Callable[[], None]) -> None:
        """In a cancelled task, an asynchronous driver would send a cancel request.

        The commit would then succeed without its synchronous standby, and a retry get a replay.
        """
        if not self._has_async_engine:
            return await self.query(function)
        task = asyncio.ensure_future(self.query(function))
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            give_up()
            with contextlib.suppress(Exception):
                await _shielded(task)
            raise

    async def clean_up(self, function: Callable[[], None]) -> None:
        await _shielded(asyncio.ensure_future(self.query(function)))

    async def to_its_end[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return await _shielded(hang_ups.start_task(coroutine))

    async def wait_at_most[T](self, seconds: float, coroutine: Coroutine[Any, Any, T]) -> T | None:
        task = hang_ups.start_task(coroutine)
        with anyio.CancelScope(shield=True):
            await asyncio.wait([task], timeout=seconds)
        return task.result() if task.done() else None

    def in_background(self, coroutine: Coroutine[Any, Any, None]) -> None:
        if running_task() is not None:
            hang_ups.start_task(coroutine)
        elif self._task is not None and self._task.get_loop().is_running():
            self._task.get_loop().call_soon_threadsafe(hang_ups.start_task, coroutine)
        else:  # the server has stopped
            coroutine.close()

    def finish(self, coroutine: Coroutine[Any, Any, None]) -> None:
        if self._has_async_engine and private.sqlalchemy_can_await():
            await_only(coroutine)
        elif self._task and not is_on_event_loop() and self._task.get_loop().is_running():
            self._run_hook = threads.run_at_once  # all of Starlette's threads may be waiting here
            asyncio.run_coroutine_threadsafe(coroutine, self._task.get_loop()).result()
        else:
            self.in_background(coroutine)

    async def call_step(self, function: Callable[[], object]) -> object:
        return await _call(function, threads.run_at_once)  # it has a connection, so it cannot wait

    async def call_hook(self, function: Callable[[], object]) -> object:
        return await _call(function, self._run_hook)

    def start_late_hook(self, function: Callable[[], object], report: Report) -> None:
        """A plain function runs in the caller's thread, because all others may be taken."""

        async def finish(result: Awaitable[object]) -> None:
            try:
                await result
            except Exception as error:
                report(error)

        def call_in_thread() -> None:
            result = function()
            if not inspect.isawaitable(result):
                return
            loop = self._task.get_loop() if self._task else None  # the connections belong to it
            if loop is not None and loop.is_running():
                loop.call_soon_threadsafe(hang_ups.start_task, finish(result))
            else:
                anyio.run(finish, result, backend=self._backend)

        if hang_ups.is_on_asyncio():
            hang_ups.start_task(finish(self.call_hook(function)))
        else:
            super().start_late_hook(call_in_thread, report)

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait_for(self, future: concurrent.futures.Future[None], seconds: float) -> None:
        await asyncio.wait([asyncio.wrap_future(future)], timeout=seconds)


class TrioRunner(LoopRunner):
    """For requests without a key on Trio. No engine of SQLAlchemy is asynchronous there."""

    _backend = "trio"

    async def clean_up(self, function: Callable[[], None]) -> None:
        with anyio.CancelScope(shield=True):
            await self.query(function)

    async def pause(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    async def wait_for(self, future: concurrent.futures.Future[None], seconds: float) -> None:
        await threads.run_at_once(concurrent.futures.wait, [future], seconds)


async def _shielded[T](task: asyncio.Task[T]) -> T:
    """After a timeout of AnyIO each await is cancelled, so the request would not wait for it."""
    with anyio.CancelScope(shield=True):
        await asyncio.shield(task)
    return task.result()


async def _call(
    function: Callable[[], object], in_thread: Callable[..., Awaitable[object]]
) -> object:
    result = function() if inspect.iscoroutinefunction(function) else await in_thread(function)
    return await result if inspect.isawaitable(result) else result
