"""All uses of names that Flask does not document.

tests/versions.sh tests these uses with the oldest and the newest versions.
"""

import copy
import sys
from typing import Any


def flask_attributes(request: Any) -> dict[str, Any]:
    """The attributes of the request behind the proxy. They include all that was parsed."""
    attributes: dict[str, Any] = vars(request._get_current_object())
    return attributes


def flask_copy(request: Any) -> Any:
    """It has the limits of the request, and parses the body for itself."""
    return copy.copy(request._get_current_object())


def flask_new_stream(request: Any) -> Any:
    """The input of the server within the present limit. request.stream would keep that limit."""
    return sys.modules["flask"].Request.stream.fget(request)


def flask_read_body(request: Any) -> bytes | None:
    """The body if somebody has read and kept it, or else None."""
    return flask_attributes(request).get("_cached_data")
