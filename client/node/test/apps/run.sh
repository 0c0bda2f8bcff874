#!/usr/bin/env bash
# Tests the lines of the README for Sequelize, SvelteKit, React Router and GraphQL in NestJS.
# It installs them, which make check does not. Called by tests/run.sh: run.sh [TEST-FILE...]
#
# NODE_PACKAGES names other versions to install.
. "$(dirname "$0")/../prepare.sh"

NODE_PACKAGES=${NODE_PACKAGES:-"sequelize@6 react-router@7 react@19
  @sveltejs/kit@2 @sveltejs/vite-plugin-svelte@5 svelte@5 vite@6
  @nestjs/graphql@13 @nestjs/apollo@13 @apollo/server@5 @as-integrations/express5@1 graphql@16"}
NODE_PACKAGES=${NODE_PACKAGES//$'\n'/ }
install_tests
cp -r client/node/test/apps "$tests"
files=("$tests"/apps/*.test.mjs)
[ $# = 0 ] || files=("${@/#/$tests/apps/}")

start_databases
node --test --test-reporter=tap "${files[@]}" || failed=1
