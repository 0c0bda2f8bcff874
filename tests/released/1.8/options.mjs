// Uses the option claimEarly, which version 1.8 added to the Node package.
// Run by tests/released/run.sh in a database with our tables.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

for (const claimEarly of [true, false]) {
  const pool = new pg.Pool();
  const protection = protect(pool, { principal: () => 'node', keyFormat: 'text', atomic: true });
  const app = express();
  let earlierRuns = 0;
  const earlier = (req, res, next) => {
    earlierRuns += 1;
    next();
  };
  app.post('/orders', earlier, (req, res) => res.status(201).end());
  protection.idempotentRoutes(app, { claimEarly });
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');

  const url = `http://127.0.0.1:${server.address().port}/orders`;
  const request = { method: 'POST', headers: { 'Idempotency-Key': `early-${claimEarly}` } };
  assert.equal((await fetch(url, request)).status, 201);
  assert.equal((await fetch(url, request)).headers.get('Idempotent-Replay'), 'true');
  assert.equal(earlierRuns, claimEarly ? 1 : 2);
  server.close();
  await protection.drain();
  await pool.end();
}
