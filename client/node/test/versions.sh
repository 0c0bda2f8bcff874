#!/usr/bin/env bash
# Tests the Node package with the oldest and the newest versions that its README declares.
# Called by tests/run.sh: versions.sh [oldest|newest]
. "$(dirname "$0")/../../../tests/support/lib.sh"

nest() { echo "@nestjs/common@$1 @nestjs/core@$1 @nestjs/platform-express@$1"; } # VERSION
declare -A frameworks=(
  [oldest]='pg@8.2.1 express@4.17.0 fastify@5.0.0 hono@4.0.0'
  [newest]='pg@8 express@5 fastify@5 hono@5'
)
# Only the tests of the package use these. Those tests need Express 5.
declare -A others=(
  [oldest]="pg@8.2.1 $(nest 10.0.0) @modelcontextprotocol/sdk@1.23.0"
  [newest]="pg@8 $(nest 11) @modelcontextprotocol/sdk@1"
)
declare -A next=([oldest]=15.0.0 [newest]=16)

next_keeps_contract() { # VERSION
  rm -rf "$work/apps"
  install_node_services
  "$work/node_modules/.bin/tsc" --project "$work/apps"
  rm "$work/apps/tsconfig.json" # Next.js would install types for it
  npm install --silent --no-audit --no-fund --ignore-scripts --no-save --legacy-peer-deps \
    --prefix "$work/apps" "next@$1" react react-dom "$work"/pg-idempotency-*.tgz
  start_http_server env NEXT_TELEMETRY_DISABLED=1 PGDATABASE=shop node "$work/apps/web/contract_next.mjs"
  local status=0
  PGDATABASE=shop tests/conformance/contract.py "$url" web "$work/server" || status=$?
  kill -- "-$server"
  return "$status"
}

start_server
new_database shop migrations
sql shop 'CREATE TABLE effects (name text)' 'CREATE TABLE customers (id serial PRIMARY KEY, name text UNIQUE)'

for age in ${1:-oldest newest}; do
  test_that "$age: the conformance program with ${frameworks[$age]}" \
    env NODE_PACKAGES="${frameworks[$age]}" tests/conformance/apps/express/protocol.sh
  test_that "$age: the package with ${others[$age]}" \
    env NODE_PACKAGES="${others[$age]}" client/node/test/run.sh \
    {savepoints,commits,hooks,forms,own_commits_mark}.test.mjs tool.test.mts
  test_that "$age: Next.js ${next[$age]}" next_keeps_contract "${next[$age]}"
done
