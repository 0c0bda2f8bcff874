"""The hidden field of a Django form: {% load pg_idempotency %}{% idempotency_field %}.

The tag needs no context, so it also works in an inclusion tag, whose template has no request.
"""

from django.template import Library

from pg_idempotency._fingerprint.forms import idempotency_field

register = Library()
register.simple_tag(idempotency_field)
