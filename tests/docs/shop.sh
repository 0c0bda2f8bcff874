#!/usr/bin/env bash
# Pays in the shop of make demo, in a real browser: twice, with a network that fails, and on a phone. Takes the picture of docs/cpp.md.
# Usage: tests/docs/shop.sh [PICTURE]
. "$(dirname "$0")/../support/lib.sh"

start_server
new_database shop migrations
psql --no-psqlrc --quiet --dbname shop --file client/examples/orders/schema.sql \
  --command "INSERT INTO principals VALUES ('00000000-0000-7000-8000-000000000001'), ('00000000-0000-7000-8000-000000000002')"
"$build/orders_server" --conninfo "$conninfo dbname=shop" --listen 127.0.0.1:0 --demo --shop client/examples/orders/shop.html >"$work/server" &
server=$!
url=$(await_text 'http://.*' "$work/server" "$server")
npm install --silent --no-audit --no-fund --prefix "$work" puppeteer-core
cp tests/docs/shop.mjs tests/support/browser.mjs "$work"
node "$work/shop.mjs" "$url" "$work/shop.png" || failed=1
[ $# = 0 ] || cp "$work/shop.png" "$1"
