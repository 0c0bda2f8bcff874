"""Lets the decorator idempotent store the response of a Flask-RESTful or Flask-RESTX resource.

A method of a resource returns data, such as a model. Only the code above the decorator makes a
response of that data: marshal_with(), and the representations of the resource and of its Api. So
the decorator claims the key and suspends the exchange, which goes on when the whole view has
returned.
"""

import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, cast

import flask
from flask.typing import ResponseReturnValue

Dispatch = Callable[[], Awaitable[ResponseReturnValue]]  # gives what a view returns, or raises
Responding = Coroutine[Any, Any, flask.Response]


def is_resource(view: object) -> bool:
    """The class Resource of both libraries has this attribute, and Flask's MethodView does not."""
    return hasattr(getattr(view, "view_class", None), "method_decorators")


class _EarlyResponse(BaseException):
    """Carries a replay or a refusal past the decorators that would take it for the method's data.

    It is no Exception, because decorators that authenticate often turn each Exception into a 401.
    """

    def __init__(self, response: flask.Response) -> None:
        self.response = response


class ResourceView:
    """The view of a resource, in one request."""

    def __init__(self, view: Callable[[], ResponseReturnValue]) -> None:
        self._view = view
        self._exchange: Responding | None = None

    @property
    def has_exchange(self) -> bool:
        return self._exchange is not None

    def run(self) -> ResponseReturnValue:
        """Runs the view, and finishes an exchange that the decorator has begun meanwhile."""
        try:
            result = self._view()
        except _EarlyResponse as early:
            return early.response
        except BaseException as error:
            if self._exchange is None:
                raise
            return _finish(self._exchange.throw, error)
        return result if self._exchange is None else _finish(self._exchange.send, result)

    def begin_exchange(self, respond: Callable[[Dispatch], Responding]) -> None:
        """Returns when the method has to run. If it must not run, this leaves the view."""
        exchange = respond(self._dispatch)
        try:
            exchange.send(None)
        except StopIteration as end:
            raise _EarlyResponse(end.value) from None
        self._exchange = exchange

    async def _dispatch(self) -> ResponseReturnValue:
        if self.has_exchange:  # another attempt, after a conflict
            return self._view()
        return await _result_of_running_view()


@types.coroutine
def _result_of_running_view() -> Generator[None, ResponseReturnValue, ResponseReturnValue]:
    return (yield)


def _finish[T](resume: Callable[[T], object], outcome: T) -> flask.Response:
    try:
        resume(outcome)
    except StopIteration as end:
        return cast(flask.Response, end.value)
    raise RuntimeError("an exchange has suspended twice")
