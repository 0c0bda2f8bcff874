"""The fingerprint, for code that calls the SQL functions itself. docs/formats.md defines it."""

from pg_idempotency._fingerprint.bodies import Body
from pg_idempotency._fingerprint.fingerprint import Request, fingerprint

__all__ = ["Body", "Request", "fingerprint"]
