// The service in Express. ../services.py describes its routes and its variables.
const express = require('express');
const pg = require('pg');
const { runOnce } = require('./by_hand.cjs');

const handlers = require(process.env.HANDLERS);
const CONNECTIONS = Number(process.env.CONNECTIONS);
const pool = new pg.Pool({ max: CONNECTIONS, idleTimeoutMillis: 0 });
const principal = (req) => req.headers.user;

async function inAutocommit(database, statements, sku) {
  for (const sql of statements) await database.query(sql, [sku]);
}

async function inTransaction(database, statements, sku) {
  const client = await database.connect();
  try {
    await client.query('BEGIN');
    await inAutocommit(client, statements, sku);
    await client.query('COMMIT');
  } finally {
    client.release();
  }
}

/** What an application does by itself: it runs its statements, and responds. */
const routeOn = (database) => (handler) => async (req, res) => {
  res.status(201).json(await handler(database, req));
};

function withPackage(app, atomic) {
  app.use(require('../../../client/node').protect(pool, { principal, atomic }));
  return routeOn(pool);
}

const postgresJs = () => require('postgres').default({ max: CONNECTIONS });
const likePg = (sql) => ({ query: (text, values) => sql.unsafe(text, values, { prepare: true }) });

// Each way sets the application up, and returns the function that makes a route of a handler.
const ways = {
  'no key': () => routeOn(process.env.LIBRARY === 'postgres.js' ? likePg(postgresJs()) : pool),
  'one transaction': (app) => withPackage(app, true),
  'own commits': (app) => withPackage(app, false),
  'SQL by hand': () => (handler) => async (req, res) => {
    const run = async (client) => JSON.stringify(await handler(client, req));
    const body = await runOnce(pool, req, run);
    res.status(body ? 201 : 422).type('json');
    res.send(body);
  },
  async function() {
    const { keyedRequest } = await import(process.env.KEYED_REQUEST);
    const sql = postgresJs();
    return (handler) => async (req, res) => {
      const { user, 'idempotency-key': key } = req.headers;
      const request = {
        user,
        key,
        action: 'order',
        method: 'POST',
        path: req.url,
        body: req.bytes,
      };
      const { status, headers, body } = await keyedRequest(sql, request, async (transaction) => ({
        status: 201,
        headers: { 'Content-Type': 'application/json' },
        body: JSON.stringify(await handler(likePg(transaction), req)),
      }));
      res.status(status).set(headers).send(body);
    };
  },
  async Redis(app) {
    const theirs = require('express-idempotency');
    const RedisAdapter = require('express-idempotency-redis-adapter').default;
    const socket = { path: process.env.REDIS_SOCKET };
    const dataAdapter = new RedisAdapter({ connectionConfig: { socket } });
    await dataAdapter.connect();
    app.use(theirs.idempotency({ dataAdapter }));
    app.use((req, res, next) => theirs.getSharedIdempotencyService().isHit(req) || next());
    return routeOn(pool);
  },
};

async function main() {
  const app = express().use(express.json({ verify: (req, res, bytes) => (req.bytes = bytes) }));
  const routeOf = await ways[process.env.WAY](app);
  for (const { name, statements, response } of handlers) {
    const orders = JSON.parse(response);
    const handlerOf = (run) => async (database, req) => {
      await run(database, statements, req.body.sku);
      return orders;
    };
    app.post(`/autocommit/${name}`, routeOf(handlerOf(inAutocommit)));
    app.post(`/transaction/${name}`, routeOf(handlerOf(inTransaction)));
  }
  const server = app.listen(0, '127.0.0.1', () => {
    console.log(`listening on http://127.0.0.1:${server.address().port}`);
  });
}

main();
