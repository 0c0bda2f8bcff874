#!/usr/bin/env bash
# Installs the extension with goose on a stock server. tests/conformance/apps/go/check.sh covers goose without a superuser.
. "$(dirname "$0")/../support/lib.sh"
. tests/conformance/apps/go/toolchain.sh

install_goose "$work/bin"
# The server's user may be unable to read the checkout.
mkdir "$work/pg_idempotency" "$work/db"
cp -r migrations sql "$work/pg_idempotency"
owner='host=localhost dbname=shop user=shop_owner'
our_files=("$work/bin/goose" -dir "$work/pg_idempotency/migrations" -table idempotency_goose_version postgres)

new_shop() { start_stock_server && "$apps/stock_shop.sh"; }
extensions_are() { is "$1" "$owner" "SELECT count(*) FROM pg_extension WHERE extname = 'pg_idempotency'"; } # COUNT

migrate_as_superuser() { # NUMBER: the migration of the README for Go gets this number
  tests/support/manual.py example goose-migration |
    sed "s/00042/$1/; s|^goose -dir db|sudo -u postgres $work/bin/goose -dir $work/db|; s/$owner/dbname=shop/" |
    env --chdir "$work" HOME="$work" bash -e
}
# Stores a status for one key, unless that key has one.
first_status_is() { # EXPECTED STATUS
  local key="idempotency_key('a')"
  [ "$1" = "$(sudo -u postgres psql shop --no-psqlrc --quiet --tuples-only --no-align --command "
    SET search_path = idempotency;
    INSERT INTO principals VALUES ($key) ON CONFLICT DO NOTHING;
    SELECT response_status FROM idempotency_save_final($key, $key, 'a', sha256(''), $2)")" ]
}

new_shop
test_that 'our files need the extension' ends_with 1 '00003_functions.sql' "${our_files[@]}" "$owner" up

new_shop
test_that "the README's migration runs as a superuser" migrate_as_superuser 00042
test_that 'a superuser gets the extension' extensions_are 1
test_that 'it stores a response' first_status_is 404 404
test_that 'another migration updates' ends_with 0 'OK .*00043' migrate_as_superuser 00043
test_that 'goose goes down' sudo -u postgres "$work/bin/goose" -dir "$work/db" postgres dbname=shop down-to 0
test_that 'the response is still there' first_status_is 404 409

new_shop
test_that 'our files go up with the extension' sudo -u postgres "${our_files[@]}" dbname=shop up
test_that 'migrate finds them applied' \
  ends_with 0 '^applied 00003' sudo -u postgres "$work/pg_idempotency/migrations/migrate" status dbname=shop
test_that 'our files go down' sudo -u postgres "${our_files[@]}" dbname=shop down-to 0
test_that 'the extension is gone' extensions_are 0
