"""Keys that are made from other values, as the SQL function idempotency_key makes them.

It also checks the ids of users, guests and tenants, which own the keys.
"""

import hashlib
import re
import uuid

from pg_idempotency._base.log import RequestLog, warn_once

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
ADDRESS = re.compile(r" at 0x[0-9a-f]+", re.IGNORECASE)
# How the default text of a dict, a dataclass, a named tuple or a pydantic model begins.
_FIELDS = re.compile(r"\{'|([\w.<>]+\()?\w+=")


def derived_key(*parts: str) -> str:
    """The same as idempotency_key(...) in SQL."""
    texts = [part.encode() for part in parts]
    digest = bytearray(
        hashlib.sha256(b"".join(b"%d:%b" % (len(text), text) for text in texts)).digest()[:16]
    )
    digest[6] = digest[6] & 0x0F | 0x80  # version 8 (RFC 9562 section 5.8)
    digest[8] = digest[8] & 0x3F | 0x80
    return str(uuid.UUID(bytes=bytes(digest)))


def identifies(user_id: object) -> bool:
    """Whether the text of an id is the same in each request of a user, and only of that user."""
    if type(user_id) is str:
        return True
    text = str(user_id)
    is_anonymous = getattr(user_id, "is_authenticated", None) is False
    return not (is_anonymous or text in ("True", "False", "None") or ADDRESS.search(text))


def is_empty(user_id: object) -> bool:
    """Whether an id is missing. All visitors would share an empty one, as of an absent header."""
    if isinstance(user_id, (bytes, bytearray, list, tuple, dict)):  # their text is never empty
        return not user_id
    return user_id is None or str(user_id) == ""


def principal_id(user_id: object, tenant: str | None = None) -> str:
    """The principal of a user. An id that is not a UUID, or has a tenant, becomes another UUID."""
    text = str(user_id)
    is_uuid = UUID.fullmatch(text) is not None
    if tenant is not None:
        return derived_key("user", tenant, text.lower() if is_uuid else text)
    return text.lower() if is_uuid else derived_key("user", text)


class Guest(str):
    """Takes the place of a user. It is the hash of a visitor's id, which can be a credential."""


class Models:
    """Those whose rows one function has returned. Rows with equal ids share their keys."""

    def __init__(self, function: str) -> None:
        self._function = function
        self._first: str | None = None

    def note(self, model: str) -> None:
        self._first = first = self._first or model
        if model != first:
            prefix = model.rpartition(".")[2].lower()
            warn_once(
                self._function,
                f"returned rows of {first} and of {model}. If two of them have the same id, one "
                "can get the stored response of the other. For one of these models, return an id "
                f"with a prefix, such as '{prefix}:1'. Its earlier keys then no longer replay.",
            )


def checked_user(principal: object, log: RequestLog) -> str | None:
    """Takes the result of principal(). Returns None if there is no user."""
    return None if is_empty(principal) else _text_of(principal, "principal", "user", log)


def checked_guest(guest: object, log: RequestLog) -> Guest | None:
    """Takes the result of guest(). Returns None if the visitor has no id."""
    text = None if is_empty(guest) else _text_of(guest, "guest", "visitor", log)
    if text is None:
        return None
    return Guest(hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest())


def checked_tenant(tenant: object, log: RequestLog) -> str | None:
    """Takes the result of tenant(). Returns None if there is no tenant."""
    return _never_empty(_text_of(tenant, "tenant", "tenant", log))


def _text_of(value: object, function: str, noun: str, log: RequestLog) -> str | None:
    if value is None or value is False:
        return None
    if not identifies(value):
        raise log.doom(
            f"{function}() returned an object of the type {type(value).__name__}, whose "
            f"text does not identify a {noun}. Return the id of the {noun}, or None."
        )
    text = str(value)
    if not isinstance(value, str) and _FIELDS.match(text):
        # Only a warning, because the keys work for as long as no field changes.
        log.warn(
            f"got a {type(value).__name__} from {function}(), whose text lists its fields. If a "
            f"field changes, a retry runs again. Return the id of the {noun}."
        )
    return text


def _never_empty(text: str | None) -> str | None:
    """The server takes no empty tenant."""
    return derived_key("user", "") if text == "" else text
