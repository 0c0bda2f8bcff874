#!/usr/bin/env bash
# Uses the Node package with Prisma 7: without connectPrisma() it warns outside of $transaction.
. "$(dirname "$0")/../support/lib.sh"

start_server
new_database shop migrations
sql shop 'CREATE TABLE orders (id serial PRIMARY KEY, sku text)'
cd "$work"
mkdir prisma
cat >prisma/schema.prisma <<'PRISMA'
generator client {
  provider = "prisma-client-js"
}
datasource db {
  provider = "postgresql"
}
model orders {
  id  Int     @id @default(autoincrement())
  sku String?
}
PRISMA
echo "export default { schema: 'prisma/schema.prisma' };" >prisma.config.mjs
cat >service.mjs <<'JS'
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { PrismaPg } from '@prisma/adapter-pg';
import { PrismaClient } from '@prisma/client';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

process.on('warning', ({ message }) => console.log(message));
const { pool, idempotent } = idempotency(new pg.Pool({ database: 'shop' }), { principal: () => 1, atomic: true });
const prisma = new PrismaClient({ adapter: new PrismaPg(pool) });
const api = express.Router();
api.post('/inside', async (req, res) => {
  res.status(201).json(await prisma.$transaction((tx) => tx.orders.create({ data: { sku: 'inside' } })));
});
api.post('/outside', async (req, res) => res.status(201).json(await prisma.orders.create({ data: { sku: 'outside' } })));
const server = express().use(idempotent(api)).listen(0, '127.0.0.1');
await once(server, 'listening');
for (const path of ['inside', 'inside', 'outside']) {
  const key = `01890a5d-ac96-7${randomUUID().slice(15)}`;
  const send = () => fetch(`http://127.0.0.1:${server.address().port}/${path}`, { method: 'POST', headers: { 'Idempotency-Key': key } });
  const responses = await Promise.all([send(), send()]);
  console.log(path, ...responses.map((response) => response.status), new Set(await Promise.all(responses.map((response) => response.text()))).size);
}
process.exit();
JS
cat >connected.mjs <<'JS'
import { randomUUID } from 'node:crypto';
import { PrismaPg } from '@prisma/adapter-pg';
import { PrismaClient } from '@prisma/client';
import pg from 'pg';
import { connectPrisma, idempotency } from 'pg-idempotency';

process.on('warning', ({ message }) => console.log(message));
const { pool, keyed } = idempotency(new pg.Pool({ database: 'shop' }), { principal: () => 1, atomic: true });
const prisma = connectPrisma(new PrismaClient({ adapter: new PrismaPg(pool) }), pool);
let waiting = 0;
let release;
const allHaveWritten = new Promise((resolve) => (release = resolve));
// All requests read in the same tick, so Prisma would join their queries.
const handler = keyed(async () => {
  const [{ id }] = await prisma.$transaction([prisma.orders.create({ data: { sku: 'connected' } })]);
  if (++waiting === 3) release();
  await allHaveWritten;
  return new Response((await prisma.orders.findUnique({ where: { id } }))?.sku);
});
const send = () => handler(new Request('http://shop.test/', { method: 'POST', headers: { 'Idempotency-Key': `01890a5d-ac96-7${randomUUID().slice(15)}` } }));
console.log(...(await Promise.all([1, 2, 3].map(async () => (await send()).text()))));
process.exit();
JS
# Only its migrations need the binary that Prisma would download.
export PRISMA_SCHEMA_ENGINE_BINARY=/bin/true
npm install --silent --ignore-scripts --no-audit --no-fund "$(npm pack --silent "$OLDPWD/client/node")" pg express prisma@7 @prisma/client@7 @prisma/adapter-pg@7
npx prisma generate >"$work/log" 2>&1
node service.mjs >"$work/said"
node connected.mjs >>"$work/said"
cd "$OLDPWD"
says() { cat "$work/said" && [ "$(sed "$1!d" "$work/said")" = "$2" ]; }
test_that 'in a transaction of Prisma, a retry gets the first response' says 1 'inside 201 201 1'
test_that 'the next request has a transaction of its own' says 2 'inside 201 201 1'
test_that 'outside of it, the package warns' says 3 'Prisma can run reads of several requests in the transaction of one of them. Call connectPrisma(prisma, pool) with the pool of its adapter.'
test_that 'with connectPrisma(), each request reads its own row' says 5 'connected connected connected'
test_that 'each key made one order' is $'connected|3\ninside|2\noutside|1' shop 'SELECT sku, count(*) FROM orders GROUP BY sku ORDER BY sku'
