"""A site of Django with its own admin pages, a form with a file, and the form of the README.
Started by tests/conformance/forms.sh, first as `python3 site_django.py` to make its tables.
"""

from __future__ import annotations

import os

import django
import manual
from django.conf import settings

CONTRIB = ["admin", "auth", "contenttypes", "messages", "sessions"]
settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="tests",
    STATIC_URL="/static/",
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=[f"django.contrib.{name}" for name in CONTRIB],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
        "pg_idempotency.django.IdempotencyMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ],
                "libraries": {"pg_idempotency": "pg_idempotency.templatetags.pg_idempotency"},
            },
        }
    ],
    DATABASES={
        "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    },
)
django.setup()

from django import forms
from django.contrib import admin, messages
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect
from django.template import engines
from django.urls import path

PAGE = engines["django"].from_string("""<!DOCTYPE html><title>Documents</title>
{% for message in messages %}<p class="message">{{ message }}</p>{% endfor %}
<form method="post" enctype="multipart/form-data" novalidate>\
{% csrf_token %}{{ form.as_p }}<button>Save</button></form>""")


FORM = engines["django"].from_string(manual.example("django-form"))


class DocumentForm(forms.Form):
    title = forms.CharField(min_length=3)
    file = forms.FileField()


def documents(request: HttpRequest) -> HttpResponse:
    form = DocumentForm(request.POST or None, request.FILES or None)
    if not form.is_valid():
        return HttpResponse(PAGE.render({"form": form}, request))
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO documents VALUES (%s, %s)",
            [form.cleaned_data["title"], request.FILES["file"].read().decode()],
        )
    messages.success(request, f"{form.cleaned_data['title']} is saved.")
    return redirect("/documents")


def form(request: HttpRequest) -> HttpResponse:
    if request.method != "POST":
        return HttpResponse(FORM.render({}, request))
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO conformance.effects VALUES (%s)", [request.POST["sku"]])
    return redirect("/thanks")


urlpatterns = [
    path("admin/", admin.site.urls),
    path("documents", documents),
    path("form", form),
    path("thanks", lambda request: HttpResponse("Thank you.")),
]
app = get_wsgi_application()

if __name__ == "__main__":
    call_command("migrate", verbosity=0)
    call_command("createsuperuser", "--noinput", verbosity=0)
