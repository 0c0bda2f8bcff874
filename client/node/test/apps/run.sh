#!/usr/bin/env bash
# Tests the documented lines for ORMs, SvelteKit, React Router, NestJS and hidden routes.
# It installs them, which make check does not. Usage: run.sh [TEST-FILE...]
#
# NODE_PACKAGES names other versions to install.
. "$(dirname "$0")/../prepare.sh"

# @nestjs/apollo 14 accepts no Apollo Server after 5, which accepts no GraphQL after 16.
NODE_PACKAGES=${NODE_PACKAGES:-"react-router@8 react@19 @sveltejs/kit@3 @sveltejs/vite-plugin-svelte@7 vite@8 svelte@5
  sequelize@6 typeorm@1 @mikro-orm/postgresql@7 @mikro-orm/core@7
  @nestjs/platform-fastify@12 @nestjs/core@12 @nestjs/common@12 express-openapi-validator@5 @koa/router@16
  @nestjs/graphql@14 @nestjs/apollo@14 @apollo/server@5 @as-integrations/express5@1 graphql@16"}
NODE_PACKAGES=${NODE_PACKAGES//$'\n'/ }
install_tests
cp -r client/node/test/apps "$tests"
files=("$tests"/apps/*.test.mjs)
[ $# = 0 ] || files=("${@/#/$tests/apps/}")

start_databases
node --test --test-reporter=tap "${files[@]}" || failed=1

[ $# = 0 ] || [[ $* == *options* ]] || exit "$failed"
npm install --silent --no-audit --no-fund --ignore-scripts --legacy-peer-deps --prefix "$work/older" \
  typeorm@0.3 @mikro-orm/postgresql@6 @mikro-orm/core@6
mkdir "$work/older/apps"
cp -r "$package" "$work/older/node_modules"
cp "$tests"/{support,manual}.mjs "$work/older"
cp "$tests/apps/options.test.mjs" "$work/older/apps"
node --test --test-reporter=tap "$work/older/apps/options.test.mjs" || failed=1
