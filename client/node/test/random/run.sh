#!/usr/bin/env bash
# Runs random handlers without the Node package and behind it, in one transaction and with own
# commits.
#
#   run.sh        on pg, Drizzle, Kysely and Knex
#   run.sh all    also on TypeORM, Sequelize, MikroORM and Prisma, which it installs
#
# RANDOM_HANDLERS    the number of programs, for all drivers together and for each guarantee
# RANDOM_SEED        an integer
# RANDOM_DRIVERS     such as pg,pg,knex. Each entry gets the same share.
# RANDOM_KEEP_GOING  counts all differences, in place of shrinking the first one
# OTHER_PACKAGE      the folder of another version of the package
. "$(dirname "$0")/../prepare.sh"

locked() { echo "$1@$(node --print "require('$work/node_modules/$1/package.json').version")"; } # PACKAGE

install_heavy_orms() {
  # MikroORM would bring pg 8.20, whose client hangs after a value that it cannot send, and Prisma fast-check 3.
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$tests/random" "$(locked pg)" "$(locked fast-check)" \
    typeorm@1 sequelize@6 @mikro-orm/postgresql@6 prisma@7 @prisma/client@7 @prisma/adapter-pg@7
  printf '%s\n' 'generator client {' 'provider = "prisma-client-js"' 'output = "prisma_client"' '}' \
    'datasource db {' 'provider = "postgresql"' '}' 'model rows {' 'id Int @id' '}' \
    >"$tests/random/schema.prisma"
  # Prisma would download an engine for migrations, which nothing here needs.
  env --chdir="$tests/random" CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=/bin/true \
    node_modules/.bin/prisma generate --schema schema.prisma >/dev/null
}

install_tests
if [ "${1:-}" = all ]; then
  install_heavy_orms
  export RANDOM_DRIVERS=${RANDOM_DRIVERS:-pg,pg,pg,drizzle,kysely,knex,typeorm,sequelize,mikroorm,prisma}
fi

start_server -c log_min_error_statement=fatal -c autovacuum_naptime=2s
new_database usual migrations
new_database deferring migrations
new_database own_commits migrations
node "$tests/random/main.mjs" || failed=1
node "$tests/random/own_commits.mjs" || failed=1
