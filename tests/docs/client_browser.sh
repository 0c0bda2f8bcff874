#!/usr/bin/env bash
# Runs the script in the comment of client/examples/client.mjs in a real browser, against a
# service with keys. Prints a line per test.
. "$(dirname "$0")/../support/lib.sh"

start_server
new_database shop migrations
sql shop 'CREATE TABLE orders (customer text, sku text, quantity integer)'
npm install --silent --no-audit --no-fund --install-links --prefix "$work" \
  puppeteer-core express pg ./client/node
cp tests/docs/client_browser.mjs tests/support/browser.mjs client/examples/client.mjs "$work"
tests/support/excerpt.py client/examples/client.mjs 'import { Writes' >"$work/page.mjs"
PGDATABASE=shop node "$work/client_browser.mjs" || failed=1
