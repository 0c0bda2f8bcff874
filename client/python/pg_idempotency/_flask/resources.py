"""Lets the decorator idempotent store the response of a Flask-RESTful or Flask-RESTX resource.

A method of a resource returns data, such as a model. Only the code above the decorator makes a
response of that data: marshal_with(), and the representations of the resource and of its Api. So
the decorator claims the key and suspends the exchange, which goes on when the whole view has
returned. That suits only own commits, because one transaction would commit too late.
"""

import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, NoReturn, cast

import flask
from flask.typing import ResponseReturnValue

Dispatch = Callable[[], Awaitable[ResponseReturnValue]]  # gives what a view returns, or raises
Responding = Coroutine[Any, Any, flask.Response]


def is_resource(view: object) -> bool:
    """The class Resource of both libraries has this attribute, and Flask's MethodView does not."""
    return hasattr(getattr(view, "view_class", None), "method_decorators")


class _EarlyResponse(BaseException):
    """Skips the decorators that would take a replay or a refusal for the method's data.

    It is no Exception, because decorators that authenticate often turn each Exception into a 401.
    """


class ResourceView:
    """The view of a resource, in one request."""

    def __init__(self, view: Callable[[], ResponseReturnValue]) -> None:
        self._view = view
        self._exchange: Responding | None = None
        self._early_response: flask.Response | None = None

    def run(self) -> ResponseReturnValue:
        """Runs the view, and finishes an exchange that the decorator has begun meanwhile."""
        try:
            result = self._view()
        except BaseException as error:
            if self._early_response is not None:
                return self._early_response
            if self._exchange is None:
                raise
            return _finish(self._exchange.throw, error)
        if self._early_response is not None:  # a bare "except:" has caught our exception
            return self._early_response
        return result if self._exchange is None else _finish(self._exchange.send, result)

    def begin_exchange(self, respond: Callable[[Dispatch], Responding]) -> None:
        """Returns when the method has to run. If it must not run, this leaves the view."""
        exchange = respond(_result_of_running_view)
        try:
            exchange.send(None)
        except StopIteration as end:
            self.leave_with(end.value)
        self._exchange = exchange

    def leave_with(self, response: flask.Response) -> NoReturn:
        """Makes this the response of the whole view, in place of running the method."""
        self._early_response = response
        raise _EarlyResponse from None


@types.coroutine
def _result_of_running_view() -> Generator[None, ResponseReturnValue, ResponseReturnValue]:
    return (yield)


def _finish[T](resume: Callable[[T], object], outcome: T) -> flask.Response:
    try:
        resume(outcome)
    except StopIteration as end:
        return cast(flask.Response, end.value)
    raise RuntimeError("an exchange has suspended twice")
