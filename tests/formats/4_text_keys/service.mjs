// The option keyFormat in Koa, Hono and node:http.
import { createServer } from 'node:http';
import { getRequestListener } from '@hono/node-server';
import { Hono } from 'hono';
import Koa from 'koa';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const pool = new pg.Pool();
const protection = protect(pool, {
  principal: () => 'node',
  keyFormat: 'text',
  atomic: false,
  routes: { 'POST /orders': { atomic: true }, 'POST /payments': { temporaryStatuses: [500] } },
});

async function insert(name) {
  const statement = 'INSERT INTO effects (name) VALUES ($1) RETURNING id';
  const { rows } = await pool.query(statement, [`node ${name}`]);
  return `${name} ${rows[0].id}`;
}

const koa = new Koa();
koa.use(protection.koa);
koa.use(async (ctx) => {
  if (ctx.path === '/orders') {
    ctx.set('Content-Disposition', 'attachment; filename="caf\xe9.txt"');
    ctx.body = await insert('order');
  } else {
    await ctx.idempotency.markEffect();
    if (ctx.get('Bank') === 'down') throw new Error('the bank is down');
    ctx.body = await insert('payment');
  }
  ctx.status = 201;
});

const hono = new Hono();
hono.use(protection.hono);
hono.post('/hono', async (c) => {
  await c.req.raw.idempotency.markEffect();
  return c.text(await insert('order'), 201);
});

function plain(req, res) {
  protection(req, res, async () => {
    const body = await insert('order');
    res.writeHead(201, { 'Content-Type': 'text/plain' }).end(body);
  });
}

const listeners = { '/hono': getRequestListener(hono.fetch), '/http': plain };
const otherwise = koa.callback();
const server = createServer((req, res) => (listeners[req.url] ?? otherwise)(req, res));
server.listen(0, '127.0.0.1', () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}`);
});
process.once('SIGTERM', async () => {
  await new Promise((resolve) => server.close(resolve));
  await protection.drain();
  await pool.end();
});
