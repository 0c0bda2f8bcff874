"""All uses of names that Flask does not document.

tests/versions.sh tests these uses with the oldest and the newest versions.
"""

import sys
from typing import Any


def flask_request_behind(proxy: Any) -> Any:
    """Each use of the proxy flask.request looks the request up again."""
    return proxy._get_current_object()


def flask_new_stream(request: Any) -> Any:
    """The input of the server within the present limit. request.stream would keep that limit."""
    return sys.modules["flask"].Request.stream.fget(request)


def flask_read_body(request: Any) -> bytes | None:
    """The body if somebody has read and kept it, or else None."""
    body: bytes | None = vars(request).get("_cached_data")
    return body
