#!/usr/bin/env bash
# Runs the linters and the tests of client/go, and the lines of its README. Prints a line per test.
#
#   check.sh              runs all of them
#   check.sh -run NAME    runs only these tests of the folder behaviour
. "$(dirname "$0")/../../../support/lib.sh"
. tests/conformance/apps/go/toolchain.sh
module=$apps/go

# With an empty cache, minutes would go into vetting the frameworks, and into Gin's MessagePack.
# So go vet has a test of its own, and Gin is built with the tag nomsgpack.
go_test() { go -C "$1" test -race -vet=off -count=1 "${@:2}"; } # FOLDER ARGUMENT...

# The README's checkout is in the home folder. So the test has its own home, but keeps Go's caches.
checkout=$work/home/pg_idempotency shop=$work/home/shop
as_app='host=localhost dbname=shop user=shop_app' as_owner='host=localhost dbname=shop user=shop_owner'

commands_of() { # LABEL, or migrate for an installation without goose
  case $1 in
    migrate) echo "\$HOME/pg_idempotency/migrations/migrate portable '$as_owner' --schema idempotency" ;;
    *) tests/support/manual.py example "$1" ;;
  esac
}

run_example() { # LABEL [SED-SCRIPT]
  local commands name settings=()
  commands=$(commands_of "$1" | sed "${2:-}") || return 1
  for name in GOENV GOCACHE GOMODCACHE GOPATH; do settings+=("$name=$(go env "$name")"); done
  env --chdir "$shop" "${settings[@]}" HOME="$work/home" bash -e -c "$commands"
}

build_the_example() {
  local driver
  mkdir -p "$shop/db" "$checkout/client"
  cp -r client/go "$checkout/client"
  cp "$module/hello/main.go" "$shop"
  driver=github.com/jackc/pgx/v5/stdlib@$(go -C "$module" list -m -f '{{.Version}}' github.com/jackc/pgx/v5)
  go -C "$shop" mod init shop &&
    run_example go-install &&
    go -C "$shop" get "$driver" &&
    go -C "$shop" build -race -o hello .
}

vendored_module_needs_no_checkout() {
  run_example go-vendor && rm -r "$checkout" && go -C "$shop" build -race pg-idempotency/idempotency
}

gets_order() { # KEY NUMBER
  ends_with 0 "^order $2\$" curl --silent -X POST -u ann:secret -H "Idempotency-Key: $1" "$url/orders"
}

# Installs on a new stock server, and updates while the example is running. The caller stops the example.
test_migration() { # LABEL
  local settings
  start_stock_server
  "$apps/stock_shop.sh"
  cp -r migrations sql "$checkout"
  test_that "$1 installs" run_example "$1"
  test_that "$1: the service gets access" run_example go-grant
  read -ra settings < <(tests/support/manual.py example go-environment)
  start_http_server env -u IDEMPOTENCY_SECRET "${settings[@]}" \
    bash -e -c "$(tests/support/manual.py example go-secret)"'; exec "$0" -listen 127.0.0.1:0' "$shop/hello"
  test_that "$1: the example takes an order" gets_order first 1
  test_that "$1: the retry is replayed" gets_order first 1
  test_that "$1: the schema idempotency has one key" is 1 "$as_app" 'SELECT count(*) FROM idempotency.idempotency_keys'

  sed -i 's/^version=.*/version=99.0/' "$checkout/migrations/installation.sh"
  test_that "$1 runs with a newer checkout" run_example "$1" s/00042/00043/
  test_that "$1: the functions are updated" is 99.0 "$as_app" 'SELECT idempotency.idempotency_version()'
  test_that "$1: the update keeps the key" gets_order first 1
  test_that "$1: a new key gets the second order" gets_order second 2
}

test_installation() {
  install_goose "$work/bin"
  test_that "the README's installation of the module" build_the_example
  test_migration migrate
  stop_service "$server"

  test_migration goose-migration
  test_that 'goose goes down' goose -dir "$shop/db" postgres "$as_owner" down-to 0
  test_that 'going down keeps the key' gets_order first 1
  test_that 'the migration needs its annotations' ends_with 1 42601 run_example goose-migration /Statement/d
  stop_service "$server"

  test_that 'the vendored module needs no checkout' vendored_module_needs_no_checkout
}

is_in_a_program() { # COMMAND...: the tests have the lines that it prints, so they are compiled and run
  local shown programs
  shown=$("$@" | tr -d '[:space:]')
  programs=$(cat "$module"/{hello,behaviour}/*.go | tr -d '[:space:]')
  [ -n "$shown" ] && [[ $programs == *"$shown"* ]]
}

test_behaviour() { # [ARGUMENT-OF-GO-TEST...]
  sql shop "$(<"$module/orders/schema.sql")" && go_test "$module" -tags nomsgpack ./behaviour "$@"
}

test_package() {
  local label start
  test_that 'gofmt' finds_nothing gofmt -l client/go "$module"
  test_that 'the module requires nothing' test "$(go -C client/go list -m all | wc -l)" = 1
  test_that 'go vet' go -C "$module" vet -race . ./hello pg-idempotency/idempotency
  test_that 'go vet of the benchmark' go -C "$module" vet -race "$PWD/tests/bench/apps/service.go"
  test_that 'staticcheck' go -C "$module" tool staticcheck pg-idempotency/idempotency
  test_that 'the tests without a database' go_test client/go .
  test_that 'the fingerprints of random documents' tests/faults/fuzz/differential.py -- \
    go -C client/go test -race -vet=off -count=1 .

  for label in new net-http sql atomic in-tx; do
    test_that "the README's lines go-$label" is_in_a_program tests/support/manual.py example "go-$label"
  done
  for start in router.Use 'api.Use(func(next' 'api.Use(func(c' options.Routes 'db := idempotency.'{Pgx,SQL} \
    queries.WithTx 'session :=' 'config, err'; do
    test_that "the lines of doc.go from $start" is_in_a_program tests/support/excerpt.py client/go/doc.go "$start"
  done
  test_that 'the tests with frameworks and a database' test_behaviour
}

start_server
new_database shop
migrations/migrate portable dbname=shop --schema idempotency >/dev/null
case ${1:-} in
  '')
    test_package
    test_installation
    ;;
  -run) test_behaviour "$@" || failed=1 ;;
  *) sed -n '4,5s/^#   /usage: /p' "$module/check.sh" >&2 && exit 2 ;;
esac
