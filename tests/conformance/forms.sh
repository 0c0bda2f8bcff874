#!/usr/bin/env bash
# Fills in forms in a real browser, and for Django also those of its admin site, and one with a file. Prints a line per test.
. "$(dirname "$0")/../support/lib.sh"
. tests/conformance/apps/services.sh
install_python_packages

start_server
new_database site migrations
psql --no-psqlrc --quiet --dbname site --file tests/conformance/protocol/setup.sql
sql site 'CREATE TABLE documents (title text, content text)'
export PGDATABASE=site PYTHONPATH=$python_apps:tests/support PYTHONDONTWRITEBYTECODE=1
DJANGO_SUPERUSER_USERNAME=admin DJANGO_SUPERUSER_PASSWORD=secret DJANGO_SUPERUSER_EMAIL=admin@localhost python3 tests/conformance/apps/django/site_django.py
npm install --silent --no-audit --no-fund --prefix "$work/browser" puppeteer-core
cp tests/conformance/forms.mjs tests/support/browser.mjs "$work/browser"

# GET /form has a form with the fields sku and idempotency_key. POST /form adds a row to conformance.effects, and
# redirects to /thanks.
fill_in() { # FRAMEWORK COMMAND...
  start_http_server "${@:2}"
  node "$work/browser/forms.mjs" "$url" "$1" || { failed=1 && tail -n 40 "$work/server"; }
  test_that "$1: the form made one record" is A-1 site "WITH gone AS (DELETE FROM conformance.effects RETURNING name) SELECT string_agg(name, ' ') FROM gone"
  stop_service "$server"
}
fill_in Django gunicorn --no-control-socket --bind 127.0.0.1:0 --threads 8 site_django:app
choose_service flask
form=$(tests/support/manual.py example django-form | sed 's/{% csrf_token %}//; s/{% load pg_idempotency %}//; s/{% idempotency_field %}/{{ idempotency_field() }}/')
fill_in Flask env FORM="$form" "${service[@]}"
choose_service express
form=$(tests/support/manual.py example node-form | sed '/^import /d')
fill_in Express env FORM="$form" "${service[@]}"
choose_service rails
fill_in Rails "${service[@]}"
test_that 'each form of Django has one effect' is '2|2' site "SELECT (SELECT count(*) FROM documents), (SELECT count(*) FROM auth_group)"
