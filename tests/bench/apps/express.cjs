// The service in Express. ../services.py describes its routes and its variables.
const express = require('express');
const pg = require('pg');

const handlers = require(process.env.HANDLERS);
const plain = new pg.Pool({ max: Number(process.env.CONNECTIONS), idleTimeoutMillis: 0 });
const principal = (req) => req.headers.user;

async function inAutocommit(database, statements, sku) {
  for (const sql of statements) await database.query(sql, [sku]);
}

async function inTransaction(pool, statements, sku) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await inAutocommit(client, statements, sku);
    await client.query('COMMIT');
  } finally {
    client.release();
  }
}

// Each way returns the pool for the handlers, and what it makes of a handler.
const ways = {
  'no key': () => ({ pool: plain, wrap: (handler) => handler }),
  'one transaction': () => {
    const { idempotency } = require('../../../client/node');
    const { pool, idempotent } = idempotency(plain, { principal, transactionWithoutKey: false });
    return { pool, wrap: idempotent };
  },
  'own commits': () => {
    const { protect } = require('../../../client/node');
    const middleware = protect(plain, { principal, atomic: false });
    return { pool: plain, wrap: (handler) => [middleware, handler] };
  },
  'express-idempotency': async () => {
    const theirs = require('express-idempotency');
    const RedisAdapter = require('express-idempotency-redis-adapter').default;
    const socket = { path: process.env.REDIS_SOCKET };
    const dataAdapter = new RedisAdapter({ connectionConfig: { socket } });
    await dataAdapter.connect();
    const middleware = theirs.idempotency({ dataAdapter });
    const unlessHit = (handler) => (req, res) =>
      theirs.getSharedIdempotencyService().isHit(req) || handler(req, res);
    return { pool: plain, wrap: (handler) => [middleware, unlessHit(handler)] };
  },
};

async function main() {
  const { pool, wrap } = await ways[process.env.WAY]();
  const app = express().use(express.json());
  for (const { name, statements, response } of handlers) {
    const orders = JSON.parse(response);
    const handlerOf = (run) => async (req, res) => {
      await run(pool, statements, req.body.sku);
      res.status(201).json(orders);
    };
    app.post(`/autocommit/${name}`, wrap(handlerOf(inAutocommit)));
    app.post(`/transaction/${name}`, wrap(handlerOf(inTransaction)));
  }
  const server = app.listen(0, '127.0.0.1', () => {
    console.log(`listening on http://127.0.0.1:${server.address().port}`);
  });
}

main();
