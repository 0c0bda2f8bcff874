# Ends the script unless go can build our modules. Scripts source this file.
# shellcheck shell=bash

# Debian 12's Go is too old to fetch the version that go.mod names, so nothing is installed.
if ! go -C "$(dirname "${BASH_SOURCE[0]}")" list -m >/dev/null; then
  echo 'This needs Go 1.27 or later on the PATH, from https://go.dev/dl.' >&2
  exit 1
fi

install_goose() { # FOLDER: it is added to the PATH
  GOBIN=$1 CGO_ENABLED=0 go install \
    -tags no_clickhouse,no_libsql,no_mssql,no_mysql,no_sqlite3,no_vertica,no_ydb \
    github.com/pressly/goose/v3/cmd/goose@v3.30.2
  PATH=$1:$PATH
}
