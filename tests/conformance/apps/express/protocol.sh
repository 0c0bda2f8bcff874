#!/usr/bin/env bash
# Runs the conformance program against the Node package. Prints a line per test.
# Called by tests/run.sh and client/node/test/versions.sh.
#
#   protocol.sh                                  all services, with the extension
#   protocol.sh SERVICE [TEST...]                express, fastify, hono, hono_middleware or koa
#
# INSTALLATION=portable uses the SQL-only installation. NODE_PACKAGES names other versions to install.
# MONITORING=sentry|opentelemetry|sqlcommenter runs the services beside that library, and
# POOLER=pgbouncer behind that pooler.
. "$(dirname "$0")/../../../support/lib.sh"
here=tests/conformance/protocol
export PYTHONPATH=tests/vectors PYTHONDONTWRITEBYTECODE=1

declare -A services=(
  [express]=express/protocol_express.mjs
  [fastify]=fastify/protocol_fastify.mjs
  [hono]=web/protocol_hono.mjs
  [hono_middleware]=web/protocol_hono.mjs
  [koa]=koa/protocol_koa.mjs
)

conforms() { # FRAMEWORK [TEST...]
  start_http_server env SERVICE="$1" PGHOST=127.0.0.1 PGPORT="$port" PGUSER=service PGDATABASE=test \
    node "${preload[@]}" "$work/apps/${services[$1]}"
  "$here/check.py" "$url" dbname=test --service "$1" "${@:2}" |
    sed -E "s/^(not )?ok /&$1: /" ||
    { failed=1 && tail -n 40 "$work/server"; }
  kill "$server"
  wait "$server" || true
}

preload=()
case ${MONITORING:-} in
  '') ;;
  sentry) NODE_PACKAGES+=' @sentry/node' ;;
  opentelemetry | sqlcommenter) NODE_PACKAGES+=' @opentelemetry/auto-instrumentations-node @opentelemetry/sdk-node' ;;
  *) echo "MONITORING is sentry, opentelemetry or sqlcommenter" >&2 && exit 2 ;;
esac
[ -z "${MONITORING:-}" ] || preload=(--import "$work/apps/common/monitoring.mjs")

install_node_services >/dev/null
if [ -n "${NODE_PACKAGES:-}" ]; then
  read -ra packages <<<"$NODE_PACKAGES"
  npm install --silent --no-audit --no-fund --ignore-scripts --no-save --legacy-peer-deps \
    --prefix "$work/apps" "${packages[@]}" "$work"/pg-idempotency-*.tgz
fi

start_protocol_server test "${INSTALLATION:-extension}"

if [ $# != 0 ]; then
  conforms "$@"
else
  for framework in express fastify hono hono_middleware koa; do conforms "$framework"; done
fi
