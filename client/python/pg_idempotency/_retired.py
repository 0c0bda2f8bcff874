"""Names of version 1.3 that the package no longer uses. Only _old_paths.py imports them."""

from __future__ import annotations

import io
import re
from typing import TYPE_CHECKING, Any, BinaryIO

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.types import Message

WAIT_TIMEOUT = """
SELECT extract(epoch FROM CAST({schema}.idempotency_setting('wait_timeout') AS interval))"""
QUOTED = re.compile(rb'"((?:[^"\\]|\\["\\]|\\(?!["\\]))*)"')
IS_SERVED = "pg_idempotency.is_served"
IS_WRITTEN = """(
  pg_catalog.current_setting('track_counts') = 'off'
  OR pg_catalog.pg_stat_get_xact_tuples_inserted(conrelid) > 0
  OR pg_catalog.pg_stat_get_xact_tuples_updated(conrelid) > 0
  OR pg_catalog.pg_stat_get_xact_tuples_deleted(conrelid) > 0
  OR pg_catalog.pg_stat_get_xact_tuples_updated(confrelid) > 0
  OR pg_catalog.pg_stat_get_xact_tuples_deleted(confrelid) > 0)"""


class Rewound(io.RawIOBase):
    """A body whose first bytes were read, as it was before that."""

    def __init__(self, start: bytes, rest: BinaryIO) -> None:
        self.start, self.rest = start, rest

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        piece = self.start[: len(buffer)] or self.rest.read(len(buffer))
        self.start = self.start[len(buffer) :]
        buffer[: len(piece)] = piece
        return len(piece)


def again(request: Request, body: bytes) -> Request:
    """The same request, with its body from the beginning."""
    from starlette.requests import Request  # only a project of FastAPI has it

    messages = [{"type": "http.request", "body": body, "more_body": False}]

    async def receive() -> Message:
        return messages.pop() if messages else await request.receive()

    return Request(request.scope, receive)


def django_set_form(request: Any, fields: Any, files: Any) -> None:
    request._post, request._files = fields, files


async def run_hooks(hooks: list[Any], runner: Any, log: Any) -> None:
    while hooks:
        try:
            await runner.call_hook(hooks.pop(0))
        except Exception as error:
            log.error("a function of on_commit() failed", error)
