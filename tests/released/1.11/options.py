"""Uses the template tag that version 1.11 added for Django.

Run by tests/released/run.sh.
"""
import django
from django.conf import settings
from django.template import Context, Template

settings.configure(
    INSTALLED_APPS=["pg_idempotency"],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
)
django.setup()

form = Template("{% load pg_idempotency %}{% idempotency_field %}")
first, second = [form.render(Context()) for _ in range(2)]
assert first.startswith("<input ") and 'type="hidden"' in first
assert first != second
