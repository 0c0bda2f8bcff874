#!/usr/bin/env bash
# The schema tools of Prisma and Drizzle drop each table that their schema lacks, but none of ours.
. "$(dirname "$0")/../support/lib.sh"

start_server
app=$work/app
mkdir "$app"
npm install --silent --ignore-scripts --no-audit --no-fund --install-links --prefix "$app" \
  "$PWD/client/node" pg prisma@6 @prisma/adapter-pg@6 drizzle-kit drizzle-orm

cat >"$app/schema.prisma" <<'PRISMA'
datasource db {
  provider = "postgresql"
  url      = "postgresql://localhost/unused"
}
model orders {
  id Int @id
}
PRISMA
# Prisma 6 has its schema engine in WebAssembly too. Version 7 would download a program.
cat >"$app/prisma.config.mjs" <<'JS'
import { PrismaPg } from '@prisma/adapter-pg';
import pg from 'pg';

// That engine knows the types "char", name and name[] only as text and text[].
const asText = { 18: 25, 19: 25, 1003: 1009 };
const pool = new pg.Pool({ allowExitOnIdle: true }).on('connect', (client) => {
  client.connection.prependListener('rowDescription', ({ fields }) => {
    for (const field of fields) field.dataTypeID = asText[field.dataTypeID] ?? field.dataTypeID;
  });
});
export default { engine: 'js', experimental: { adapter: true }, adapter: async () => new PrismaPg(pool) };
JS
cat >"$app/schema.mjs" <<'JS'
import { integer, pgTable } from 'drizzle-orm/pg-core';

export const orders = pgTable('orders', { id: integer().primaryKey() });
JS
export CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=/bin/true PRISMA_QUERY_ENGINE_LIBRARY=/bin/true

ours() { pg_dump --exclude-schema public | grep -v '^\\'; }
leaves_us_whole() { # OWNER COMMAND...
  sql postgres 'DROP DATABASE IF EXISTS shop' "CREATE DATABASE shop OWNER $1" || return
  local -x PGDATABASE=shop PGUSER=$1
  sql shop 'CREATE TABLE orders (id integer PRIMARY KEY)' 'CREATE TABLE stray (id integer)' || return
  env --chdir="$app" npx pg-idempotency install || return
  ours >"$work/before"
  env --chdir="$app" npx "${@:2}" || return
  is orders shop "SELECT tablename FROM pg_tables WHERE schemaname = 'public'" &&
    grep -q 'CREATE TABLE idempotency.idempotency_keys' "$work/before" && ours | diff "$work/before" -
}

# This role cannot create the extension, so it gets the SQL-only installation.
sql postgres 'CREATE ROLE owner LOGIN CREATEROLE'
for owner in postgres owner; do
  test_that "prisma db push as $owner" leaves_us_whole "$owner" prisma db push --skip-generate --accept-data-loss
done
drizzle=(drizzle-kit push --force --dialect postgresql --schema schema.mjs --url postgresql:///shop)
for owner in postgres owner; do
  test_that "drizzle-kit push as $owner" leaves_us_whole "$owner" "${drizzle[@]}"
done
