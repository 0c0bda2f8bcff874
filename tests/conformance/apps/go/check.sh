#!/usr/bin/env bash
# Runs the linters and the tests of client/go, and the lines of its README. Prints a line per test.
# Called by tests/run.sh.
#
#   check.sh [released]   with the word, it compares with the file of 1.6, after tests/released/unpack.sh
. "$(dirname "$0")/../../../support/lib.sh"
. tests/conformance/apps/go/toolchain.sh
module=$apps/go

# With an empty cache, minutes would go into vetting the frameworks, and into Gin's MessagePack.
# So go vet has a test of its own, and Gin is built with the tag nomsgpack.
go_test() { go -C "$1" test -race -vet=off -count=1 "${@:2}"; } # FOLDER ARGUMENT...

# The README's checkout is in the home folder. So the test has its own home, but keeps Go's caches.
install_as_in_the_readme() {
  local shop=$work/home/shop driver name settings=()
  mkdir -p "$shop"
  ln -s "$PWD" "$work/home/pg_idempotency"
  cp "$module/hello/main.go" "$shop"
  tests/support/manual.py example go-install >"$work/install.sh"
  driver=github.com/jackc/pgx/v5/stdlib@$(go -C "$module" list -m -f '{{.Version}}' github.com/jackc/pgx/v5)
  for name in GOENV GOCACHE GOMODCACHE GOPATH; do settings+=("$name=$(go env "$name")"); done
  go -C "$shop" mod init shop &&
    env --chdir "$shop" "${settings[@]}" HOME="$work/home" bash -e "$work/install.sh" &&
    go -C "$shop" get "$driver" &&
    go -C "$shop" build -race -o hello .
}

example_replays_an_order() {
  local key orders=''
  for key in order-1 order-1 order-2; do
    orders+=$(curl --silent -X POST -u ann:secret -H "Idempotency-Key: $key" "$url/orders"),
  done
  echo "$orders"
  [ "$orders" = 'order 1,order 1,order 2,' ]
}

is_in_a_program() { # LABEL: the tests have these lines of the README, so they are compiled and run
  local shown programs
  shown=$(tests/support/manual.py example "$1" | tr -d '[:space:]')
  programs=$(cat "$module"/{hello,behaviour}/*.go | tr -d '[:space:]')
  [ -n "$shown" ] && [[ $programs == *"$shown"* ]]
}

test_package() {
  local label
  test_that 'gofmt' finds_nothing gofmt -l client/go "$module"
  test_that 'the module requires nothing' test "$(go -C client/go list -m all | wc -l)" = 1
  test_that 'go vet' go -C "$module" vet -race . ./hello pg-idempotency/idempotency
  test_that 'staticcheck' go -C "$module" tool staticcheck pg-idempotency/idempotency
  test_that 'the tests without a database' go_test client/go .

  test_that "the README's installation" install_as_in_the_readme
  start_http_server "$work/home/shop/hello" -listen 127.0.0.1:0
  test_that 'the example replays an order' example_replays_an_order
  for label in new net-http chi echo gin wrap-server options; do
    test_that "the README's lines go-$label" is_in_a_program "go-$label"
  done
  test_that 'the tests with frameworks and a database' go_test "$module" -tags nomsgpack ./behaviour
}

test_beside_the_release() {
  migrations/migrate portable dbname=shop --schema idempotency >/dev/null
  new_database old
  psql --no-psqlrc --quiet --set ON_ERROR_STOP=1 --dbname old --file tests/released/1.6/client/node/schema.sql >/dev/null
  cp -r "$module" "$work/go"
  cp tests/released/1.6/client/examples/languages/at_most_once.go "$work/go/upgrade"
  go -C "$work/go" mod edit -replace "pg-idempotency/idempotency=$PWD/client/go"
  test_that 'the file and the database of 1.6' go_test "$work/go" -tags released ./upgrade
  cp -r tests/released/1.7/go "$work/go/released_1_7"
  test_that '1.7: the public names of the package' \
    env PGDATABASE=shop go -C "$work/go" run -race ./released_1_7
}

start_server
new_database shop
case ${1:-} in
  '') test_package ;;
  released) test_beside_the_release ;;
  *) sed -n '5s/^#   /usage: /p' "$module/check.sh" >&2 && exit 2 ;;
esac
