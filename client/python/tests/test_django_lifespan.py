"""Django has no lifespan, so the package provides one in which a shutdown waits for its threads."""

from __future__ import annotations

import asyncio
import threading

import pytest

from pg_idempotency._exchange.runner import Runner
from pg_idempotency._servers.hang_ups import Message, Receive, Scope, Send, watch_clients


def run_lifespan(events: list[str], shutdown: threading.Event, adds_lifespan: bool) -> None:
    class Application:
        async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
            raise ValueError("only HTTP")

    async def receive() -> Message:
        if not events:
            return {"type": "lifespan.startup"}
        asyncio.get_running_loop().call_later(0.1, shutdown.set)
        return {"type": "lifespan.shutdown"}

    async def send(message: Message) -> None:
        events.append(message["type"])

    try:
        watch_clients(Application, "Idempotency-Key", adds_lifespan=adds_lifespan)
        asyncio.run(Application()({"type": "lifespan"}, receive, send))
    finally:
        shutdown.set()


def test_shutdown_waits_for_a_background_thread() -> None:
    events: list[str] = []
    shutdown = threading.Event()

    async def store() -> None:
        shutdown.wait()
        events.append("stored")

    Runner().in_background(store())
    run_lifespan(events, shutdown, adds_lifespan=True)
    assert events == ["lifespan.startup.complete", "stored", "lifespan.shutdown.complete"]


def test_error_in_the_lifespan_of_another_framework_reaches_the_server() -> None:
    with pytest.raises(ValueError):
        run_lifespan([], threading.Event(), adds_lifespan=False)
