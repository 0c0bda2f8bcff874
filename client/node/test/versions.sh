#!/usr/bin/env bash
# Tests the Node package with the oldest versions that the manual declares, with the major versions before those of the
# lock file, and with the newest versions.
# Usage: versions.sh [oldest|previous|newest]
. "$(dirname "$0")/../../../tests/support/lib.sh"

nest() { echo "@nestjs/common@$1 @nestjs/core@$1 @nestjs/platform-express@$1"; } # VERSION
declare -A frameworks=(
  [oldest]='pg@8.2.1 express@4.17.0 fastify@5.0.0 hono@4.0.0'
  [previous]='pg@8 express@4 fastify@5 hono@4 @hono/node-server@1'
  [newest]='pg@8 express@5 fastify@5 hono@5'
)
# Only the tests of the package use these. Those tests need Express 5.
declare -A others=(
  [oldest]="pg@8.2.1 $(nest 10.0.0) @modelcontextprotocol/sdk@1.23.0"
  [previous]="pg@8 $(nest 11) hono@4 kysely@0.28"
  [newest]="pg@8 $(nest 12) @modelcontextprotocol/sdk@1"
)
declare -A next=([oldest]=15.0.0 [previous]=15 [newest]=16)

for age in ${1:-oldest previous newest}; do
  test_that "$age: the conformance program with ${frameworks[$age]}" \
    env NODE_PACKAGES="${frameworks[$age]}" tests/conformance/apps/run.sh express,fastify,hono,hono_middleware,koa
  test_that "$age: the package with ${others[$age]}" \
    env NODE_PACKAGES="${others[$age]}" client/node/test/run.sh \
    {savepoints,commits,hooks,forms,own_commits_mark}.test.mjs tool.test.mts
  test_that "$age: Next.js ${next[$age]}" env NEXT_VERSION="${next[$age]}" tests/conformance/apps/run.sh next
done

if [ "${1:-previous}" = previous ]; then
  web='react-router@7 react@19 @sveltejs/kit@2 @sveltejs/vite-plugin-svelte@5 vite@6 svelte@5'
  test_that "previous: the forms with $web" env NODE_PACKAGES="$web" client/node/test/apps/run.sh actions.test.mjs
fi
