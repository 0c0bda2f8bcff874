#!/usr/bin/env bash
# Fills in forms in a real browser, and for Django also those of its admin site, and one with a file. Prints a line per test. Called by tests/run.sh.
. "$(dirname "$0")/../support/lib.sh"

start_server
new_database site migrations
sql site 'CREATE TABLE records (sku text)' 'CREATE TABLE documents (title text, content text)'
export PGDATABASE=site PYTHONPATH=$python_apps:tests/support PYTHONDONTWRITEBYTECODE=1
DJANGO_SUPERUSER_USERNAME=admin DJANGO_SUPERUSER_PASSWORD=secret DJANGO_SUPERUSER_EMAIL=admin@localhost /usr/bin/python3 tests/conformance/apps/django/site_django.py
npm install --silent --no-audit --no-fund --install-links --prefix "$work" puppeteer-core express pg ./client/node
cp tests/conformance/forms.mjs tests/support/browser.mjs tests/conformance/apps/express/site_express.mjs "$work"

# The application prints its URL. GET /form has a form with the fields sku and idempotency_key. POST /form adds a row to the table records, and
# redirects to /thanks.
fill_in() { # FRAMEWORK COMMAND...
  # It still has the URL of the last application.
  : >"$work/server"
  "${@:2}" >"$work/server" 2>&1 &
  local server=$! url
  until url=$(grep --only-matching 'http://[^ ]*' "$work/server"); do kill -0 "$server" && sleep 0.05; done
  node "$work/forms.mjs" "$url" "$1" || { failed=1 && tail -n 40 "$work/server"; }
  test_that "$1: the form made one record" is A-1 site "WITH gone AS (DELETE FROM records RETURNING sku) SELECT string_agg(sku, ' ') FROM gone"
  stop_service "$server"
}
fill_in Django gunicorn --bind 127.0.0.1:0 --threads 8 site_django:app
fill_in Flask gunicorn --bind 127.0.0.1:0 --threads 8 site_flask:app
fill_in Express node "$work/site_express.mjs" "$(tests/support/manual.py example node-form)"
fill_in Rails env RUBYLIB=client/ruby/lib DATABASE_URL=postgresql:///site puma --bind tcp://127.0.0.1:0 tests/conformance/apps/rails/contract_rails.ru
test_that 'each form of Django has one effect' is '2|2' site "SELECT (SELECT count(*) FROM documents), (SELECT count(*) FROM auth_group)"
