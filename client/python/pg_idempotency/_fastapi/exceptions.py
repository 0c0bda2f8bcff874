"""Turns an exception into the response that the application's exception handlers give it."""

import inspect
from typing import Any

from fastapi import Request
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException


async def response_to(request: Request, error: Exception) -> Any:
    """Calls the application's handler for an exception, as Starlette finds it.

    A catch-all handler, which is registered for the class Exception, is ignored: an exception that
    only the catch-all handler takes is a bug, so we raise it again.
    """
    handlers = request.app.exception_handlers
    keys: list[object] = [error.status_code] if isinstance(error, HTTPException) else []
    keys += [kind for kind in type(error).__mro__ if kind is not Exception]
    handler = next((handlers[key] for key in keys if key in handlers), None)
    if handler is None:
        raise error
    if inspect.iscoroutinefunction(handler):
        return await handler(request, error)
    return await run_in_threadpool(handler, request, error)
