"""Gets a principal, a guest or a tenant from FastAPI's Depends(), before the key is claimed."""

import contextlib
import uuid
from typing import Any

from fastapi import Request, Response, params
from fastapi.routing import APIRoute

from pg_idempotency._base.failure import Doomed
from pg_idempotency._base.keys import Models
from pg_idempotency._fastapi import private
from pg_idempotency._fastapi.routing import Endpoint

RESULT = "pg_idempotency.result"  # in the scope


class Dependency:
    """FastAPI solves it as it would for an endpoint, with overrides and parameters of the path."""

    def __init__(self, depends: params.Depends) -> None:
        self._depends = depends
        self._handlers: dict[tuple[Any, str], Endpoint] = {}  # by application and path
        self._models = Models(f"Depends({getattr(depends.dependency, '__name__', '...')})")

    async def solve(self, request: Request, path: str) -> object:
        """Returns the id. It can use up the body. Dependencies that yield have ended by then."""
        key = request.app, path
        if key not in self._handlers:
            self._handlers[key] = self._handler_for(*key)
        copy = Request(dict(request.scope), request.receive)
        async with contextlib.AsyncExitStack() as stack:
            private.fastapi_set_stack(copy, stack)
            await self._handlers[key](copy)
        return _checked(copy.scope[RESULT])

    def _handler_for(self, app: Any, path: str) -> Endpoint:
        async def endpoint(request: Request, idempotency_result: Any = self._depends) -> Response:
            request.scope[RESULT] = self._id_of(idempotency_result)
            return Response()

        route = APIRoute(path, endpoint, methods=["POST"], dependency_overrides_provider=app)
        handler: Endpoint = route.get_route_handler()
        return handler

    def _id_of(self, result: Any) -> object:
        if not hasattr(result, "id"):
            return result
        # The subclasses of a model of SQLAlchemy take their ids from its table.
        mapper = getattr(result, "__mapper__", None)
        self._models.note((mapper.base_mapper.class_ if mapper else type(result)).__name__)
        return result.id


def _checked(result: object) -> object:
    """The text of a model or of the claims of a token can change between two retries."""
    if result is None or isinstance(result, (str, int, uuid.UUID)):
        return result
    raise Doomed(
        f"The dependency for the principal or the tenant returned a {type(result).__name__}. "
        "Return an id, an object with the attribute id, or None."
    )
