"""Keys that are made from other values, as the SQL function idempotency_key makes them."""

import hashlib
import re
import uuid

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
ADDRESS = re.compile(r" at 0x[0-9a-f]+", re.IGNORECASE)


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


def principal_id(user_id: object) -> str:
    """The principal of a user. An id that is not a UUID becomes one."""
    text = str(user_id)
    return text.lower() if UUID.fullmatch(text) else derived_key("user", text)
