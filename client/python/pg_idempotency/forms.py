"""Forms: the hidden field with their key, and the pages that say why a form was refused.

To translate a page, assign to its entry in the dictionary pages.
"""

from pg_idempotency._fingerprint.forms import idempotency_field, pages

__all__ = ["idempotency_field", "pages"]
