# The setup that the tests of the Node package need. Sourced by run.sh and tests/coverage/node.sh.
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../../../tests/support/lib.sh"

# The tests run in a copy, where they import the package as npm packs it.
tests=$work/test
package=$tests/node_modules/pg-idempotency

install_tests() {
  local modules archive packages
  modules=$(tests/support/node_modules.sh "$build")
  ln -s "$modules" "$work/node_modules"
  # These versions are found before those of the lock file.
  if [ -n "${NODE_PACKAGES:-}" ]; then
    read -ra packages <<<"$NODE_PACKAGES"
    npm install --silent --no-audit --no-fund --ignore-scripts --legacy-peer-deps \
      --prefix "$tests" "${packages[@]}"
  fi
  mkdir -p "$package"
  cp -r client/node/test/*.m[jt]s client/node/test/random "$tests"
  archive=$(npm pack --silent --pack-destination "$work" ./client/node)
  tar --extract --file="$work/$archive" --directory="$package" --strip-components=1
  # A new test can show in this way that it fails with an older version.
  if [ -n "${OTHER_PACKAGE:-}" ]; then
    rm -r "$package" && mkdir "$package"
    tar --create --directory="$OTHER_PACKAGE" --exclude=./test . | tar --extract --directory="$package"
  fi
}

# Makes NAME.mjs of each NAME.mts. A type error ends the run: these files test index.d.ts too.
compile_tests() {
  "$work/node_modules/.bin/tsc" --strict --noImplicitAny false --skipLibCheck --target esnext --lib esnext \
    --module nodenext --typeRoots "$work/node_modules/@types" --types node "$tests"/*.mts
}

# The programs in README.md use the database shop, and all other tests use orders.
start_databases() {
  start_server
  new_database orders migrations
  sql postgres 'CREATE DATABASE template_with_keys TEMPLATE orders'
  sql orders 'CREATE TABLE effects (name text)'
  new_database shop migrations
  sql shop 'CREATE TABLE orders (sku text NOT NULL, quantity integer NOT NULL)'

  # A test can connect to this proxy, and tell it to lose the response to a COMMIT.
  POOLER='' start_protocol_proxy
  export PROXY_PORT=$port PGDATABASE=orders FINGERPRINT_TOOL=$build/idempotency-fingerprint
}
