#!/usr/bin/env bash
# Runs make installcheck twice on a server with Debian's default logins. Prints a line per test.
. "$(dirname "$0")/../support/lib.sh"

roles() {
  sql postgres 'TABLE pg_authid ORDER BY oid' 'TABLE pg_auth_members ORDER BY roleid, member'
}
installcheck() { # WHERE
  roles >"$work/roles"
  if ! make installcheck; then
    not_ok "make installcheck passes $1"
    find extension -name regression.diffs -exec cat {} +
  fi
  test_that "make installcheck leaves the roles as they were $1" diff "$work/roles" <(roles)
}
roles_without_the_prefix() {
  grep -rE 'CREATE (ROLE|USER) ' tests/regress/sql tests/isolation/specs |
    grep -vE 'CREATE (ROLE|USER) "?regress_'
}

test_nothing 'the roles of the tests start with regress_' "$(roles_without_the_prefix)"

start_stock_server
sudo -u postgres createuser --superuser "$USER"
sql postgres 'ALTER ROLE postgres RENAME TO founder' # so that no test can rely on that name
stop_autovacuum
installcheck 'on a new server'

sql postgres 'CREATE DATABASE shop'
migrations/migrate up dbname=shop >/dev/null
installcheck 'on a server that has an installation'
