#!/usr/bin/env bash
# Follows the manual of the last release with today's extension, library and packages. The pages,
# their examples, and the scripts that type them all come from git. Prints a line per step.
#
#   last_release.sh cpp|packages|middleware
. "$(dirname "$0")/../support/lib.sh"
install_python_packages

version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" sql/extension/pg_idempotency.control)
last=$(tests/support/release.sh versions | grep -vxF "$version" | tail -n 1)
tree=$work/tree
product=(extension sql migrations client/{core,node,python,ruby,go,java/{src,pom.xml}})

# The release's tree, with today's product in it. The C++ library is that of today's build, so only
# the headers stay, for their tutorial.
tests/support/release.sh unpack "$last" "$tree"
(cd "$tree" && rm -r "${product[@]}" client/{src,adapters,CMakeLists.txt})
tar --create "${product[@]}" | tar --extract --directory="$tree"
tests/support/release.sh unpack "$last" "$tree" '*.md'
export BUILD=$build

# The changelog's upgrade step: idempotency_grant replaces the groups in the release's set-up.
grant=$(tests/support/manual.py example go-grant)
sed -i -e "/^SELECT idempotency.idempotency_install/{n;s/.*/$(tests/support/manual.py example access)/;}" \
  -e "/^migrations.migrate portable .*shop_owner/a $grant" -e 's/ IN ROLE idempotency_worker//' \
  -e "/^ *'umask 077; cd/a psql shop -c \"$(tests/support/manual.py example setup-cron-owner)\"" "$tree/docs/operating.md"

# Further upgrade steps: responses keep the handler's bytes, and Python is newer than Debian's.
cat >"$work/compact.sed" <<'SED'
s/^{"sku": \(".-."\), "quantity": \(.\)}$/{"sku":\1,"quantity":\2}/
SED
cat >"$work/flask.sed" <<'SED'
s/^{"sku": \(".-."\), "quantity": \(.\)}$/{"quantity":\2,"sku":\1}/
SED
sed -i -f "$work/compact.sed" "$tree"/{docs/stage.md,client/node/README.md}
sed -i -f "$work/flask.sed" "$tree/client/python/README.md"
sed -i -e 's|/usr/bin/python3|python3|' -e "s,example start-requests |,& sed -f '$work/flask.sed' |," \
  "$tree/tests/docs/examples.sh"

first_screens() (
  cd "$tree"
  . tests/docs/first_screen.sh
  for package in node python ruby; do
    open_terminal "$package"
    database=shop
    [ "$package" != ruby ] || { new_rails_application && database=shop_development; }
    test_that "$package: the first screen ends with a replay" follow "$package"
    test_that "$package: it has made one order" has_one_order "$database"
    end_service
  done
  exit "$failed"
)

# The reader of this README has the checkout in the home folder.
go_example() (
  . tests/conformance/apps/go/toolchain.sh
  start_stock_server
  "$apps/stock_shop.sh"
  example() { "$tree/tests/support/manual.py" example "$1" | sed -E "s,(~|[$]HOME)/pg_idempotency,$tree,"; } # LABEL
  mkdir "$work/shop"
  cp "$tree/$apps/go/hello/main.go" "$work/shop"
  driver=github.com/jackc/pgx/v5/stdlib@$(go -C "$apps/go" list -m -f '{{.Version}}' github.com/jackc/pgx/v5)
  env --chdir "$work/shop" bash -e -c "go mod init shop; $(example go-install); go get $driver; go build -o hello .; $(example go-migrate)" || exit
  bash -ec "$grant"
  read -ra settings < <(example go-environment)
  start_http_server env "${settings[@]}" "$work/shop/hello" -listen 127.0.0.1:0
  order=(curl --silent -X POST -u ann:secret -H 'Idempotency-Key: first' "$url/orders")
  responses=$("${order[@]}" && "${order[@]}")
  stop_service "$server"
  [ "$responses" = $'order 1\norder 1' ]
)

# A user of Maven names the new version in the project's file, and follows the upgrade steps: a newer
# JDK, and idempotency_grant. The release's formatter cannot judge today's sources, so java.package does.
java_example() {
  sed -i "s/ IN ROLE idempotency_app'/' \"SELECT FROM idempotency_grant('service')\"/" "$tree/tests/support/lib.sh"
  sed -i "s|^tests/support/packages.sh default-jdk-headless maven|. '$PWD/$apps/java/toolchain.sh'|" "$tree/$apps/java/build.sh"
  sed -i '/google-java-format/d; /packages.sh python3-pytest/d; s|/usr/bin/python3|python3|' "$tree/client/java/tests/run.sh"
  sed -i "s|<version>$last.0<|<version>$version.0<|" "$tree/client/java/example/pom.xml" &&
    "$tree/client/java/tests/run.sh" -k test_retry_gets_the_first_order
}

case $* in
  cpp) "$tree/tests/docs/examples.sh" README.md docs/getting-started.md docs/stage.md || failed=1 ;;
  packages) first_screens || failed=1 ;;
  middleware)
    test_that 'go: the first example replays' go_example
    test_that 'java: the first example replays' java_example
    ;;
  *) sed -n 's/^#   /usage: /p' tests/docs/last_release.sh >&2 && exit 2 ;;
esac
