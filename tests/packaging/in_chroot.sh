#!/usr/bin/env bash
# Installs the packages, builds on the library, plays the story on the extension, removes the packages. Prints a line per test.
# Called by tests/packaging/packages.sh inside the chroot; the packages and the consumer's sources are in the folder of this script.
set -euo pipefail
cd "$(dirname "$0")"

work=$(mktemp -d)
chmod 755 "$work"
# Each step needs the one before, so the first failure ends the run.
test_that() { # NAME COMMAND...
  local name=$1
  shift
  if "$@" >"$work/log" 2>&1; then echo "ok $name"; else echo "not ok $name"; tail -n 50 "$work/log"; exit 1; fi
}
as_postgres() { (cd / && runuser -u postgres -- "$@"); }
packages() { apt-get -q update && get ./*.deb; }
get() { apt-get -q -y install --no-install-recommends "$@"; }

names=$(for file in ./*.deb; do dpkg-deb --field "$file" Package; done)
version=$(sed -n 's/^postgresql-\([0-9]*\)-pg-idempotency$/\1/p' <<<"$names" | sort -n | tail -n 1)
examples=/usr/share/doc/libidempotency-dev/examples
conninfo='host=/var/run/postgresql user=postgres dbname=shop'

cluster() {
  as_postgres pg_createcluster --locale=C.UTF-8 "$version" shop && as_postgres pg_ctlcluster "$version" shop start && as_postgres createdb shop &&
    conninfo+=" port=$(pg_lsclusters --no-header | awk '{ print $3 }')" # another one if a server outside of the chroot has the usual port
}
extension() { as_postgres psql --set ON_ERROR_STOP=1 --dbname shop --command 'CREATE EXTENSION pg_idempotency'; }
migrations() {
  as_postgres /usr/share/idempotency/migrations/migrate up "$conninfo" &&
    as_postgres psql --set ON_ERROR_STOP=1 --dbname shop --file "$examples/orders/schema.sql"
}
# In a database of its own, because the story needs the tables in public.
set_up() {
  as_postgres createdb wiki && as_postgres createuser wiki_app &&
    as_postgres psql --dbname postgres --command 'REVOKE CONNECT ON DATABASE shop, wiki FROM PUBLIC' &&
    as_postgres pg_idempotency setup "${conninfo/dbname=shop/dbname=wiki}" --service wiki_app --no-job &&
    dpkg --listfiles idempotency-tools | grep -x /usr/share/man/man1/pg_idempotency.1.gz
}
tools() {
  as_postgres idempotency-doctor --conninfo "$conninfo" --skip cleanup_job &&
    idempotency-openapi lint "$examples/openapi.yaml" &&
    [ "$(idempotency-fingerprint POST /a <<<'{"b": 1}')" = "$(idempotency-fingerprint post /a <<<'{"b":1.0}')" ]
}
# Nothing but a compiler is there, so what the package needs must come with it.
with_cmake() { cmake -S . -B "$work/cmake" && cmake --build "$work/cmake" && "$work/cmake/consumer"; }
with_pkg_config() { make OUT="$work" && "$work/consumer"; }
static() { ! grep libidempotency <<<"$(ldd "$work/consumer")"; }
orders_server() {
  local suggested
  suggested=$(dpkg-query --show --showformat='${Suggests}' libidempotency-dev | tr -d ',')
  # shellcheck disable=SC2086
  get $suggested && cmake -S "$examples/orders" -B "$work/orders" && cmake --build "$work/orders" --parallel "$(nproc)"
}
story() {
  local url
  as_postgres "$work/orders/orders_server" --conninfo "$conninfo" --listen 127.0.0.1:0 --lock-timeout-ms 300 --demo >"$work/out" &
  # The line that says where it listens is the event to wait for.
  url=$(timeout 30 tail -f --lines=+1 "$work/out" | sed -n '/^listening on /{s///p;q}')
  as_postgres "$examples/orders/story.sh" "$url" "$conninfo"
}
purge() {
  local file
  # shellcheck disable=SC2086
  dpkg --listfiles $names | grep '^/' | sort -u >"$work/files"
  # shellcheck disable=SC2086
  apt-get -q -y purge $names
  while read -r file; do
    if [ -L "$file" ] && [ ! -e "$file" ]; then echo "the link $file is still there"; return 1; fi
    if [ -e "$file" ] && { [ ! -d "$file" ] || [[ $file == *idempotency* ]]; }; then echo "$file is still there"; return 1; fi
  done <"$work/files"
}
server_goes_on() { [ "$(as_postgres psql -At --dbname shop --command 'SELECT count(*) > 0 FROM idempotency_keys')" = t ]; }

# The server and the tools get only Debian's libstdc++. The programs that we compile afterwards need that of GCC 16.
mv /etc/ld.so.conf.d/00-gcc.conf "$work" && ldconfig
test_that apt_installs_the_packages packages
test_that postgres_makes_a_cluster cluster
test_that create_extension_finds_it extension
test_that migrate_makes_the_tables migrations
test_that autopkgtest_passes as_postgres /packages/replay
test_that the_tools_run tools
test_that pg_idempotency_sets_up_a_database set_up
mv "$work/00-gcc.conf" /etc/ld.so.conf.d && ldconfig
test_that cmake_finds_the_library with_cmake
test_that pkg_config_finds_the_library with_pkg_config
test_that the_library_is_static static
test_that the_example_builds_on_the_library orders_server
test_that the_story_is_played story
test_that purge_leaves_no_file purge
test_that the_keys_stay_in_the_database server_goes_on
