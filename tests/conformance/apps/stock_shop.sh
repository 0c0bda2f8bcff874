#!/usr/bin/env bash
# Follows docs/install.md on the stock server in STOCK_CLUSTER, and stops before the installation and the example's table.
set -euo pipefail
support=$(cd "$(dirname "$0")/../../support" && pwd)
USER=$(id -un)
export PATH=$support/stock:$PATH PGHOST=$STOCK_CLUSTER USER

for label in install-server setup-database; do
  bash -ec "$("$support/manual.py" example "$label")" >/dev/null
done
umask 077
printf 'localhost:*:shop:%s:change-me\n' shop_owner shop_app >"$PGPASSFILE"
