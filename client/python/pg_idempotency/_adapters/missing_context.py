"""Explains why a request has no attribute idempotency, as in a test that calls a view directly."""

from __future__ import annotations

NOT_MET = (
    "request.idempotency is missing, because this request has not passed through pg_idempotency. "
    "In a test, send the request with the test client of your framework instead of calling the "
    "view. Otherwise, {set_up}. A GET, HEAD or OPTIONS never has this attribute."
)
IN_DJANGO = "put pg_idempotency.django.IdempotencyMiddleware into MIDDLEWARE"


class MissingContext:
    """An attribute of the class, which the attribute of a request hides."""

    def __init__(self, set_up: str) -> None:
        self._message = NOT_MET.format(set_up=set_up)

    def __get__(self, request: object, owner: object = None) -> MissingContext:
        if request is None:
            return self
        raise AttributeError(self._message)  # applications ask with hasattr() and getattr()


def explain_in(request_class: type, set_up: str) -> None:
    if not hasattr(request_class, "idempotency"):
        setattr(request_class, "idempotency", MissingContext(set_up))
