"""Forms: the hidden field with their key, and the pages that say why a form was refused.

To translate the page idempotency_key_reuse or request_in_progress, assign to its entry:

    forms.pages['idempotency_key_reuse'] = '<h1>Vous avez déjà envoyé ce formulaire</h1>'

The field takes precedence over the header, and works with Turbo and htmx. All submissions of one
rendered form derive the same key('charge'), so render a new field before a second payment.
"""

from pg_idempotency._fingerprint.forms import idempotency_field, pages

__all__ = ["idempotency_field", "pages"]
