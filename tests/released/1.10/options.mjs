// Uses the option maxBodyValues, which version 1.10 added to the Node package.
// Run by tests/released/run.sh in a database with our tables.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';

const pool = new pg.Pool();
const protection = protect(pool, {
  principal: () => 'node',
  keyFormat: 'text',
  atomic: true,
  maxBodyValues: 1000,
});
const app = express();
app.post('/orders', (req, res) => res.status(201).end());
protection.idempotentRoutes(app);
const server = app.listen(0, '127.0.0.1');
await once(server, 'listening');

/** @param {number} values */
async function statusFor(values) {
  const response = await fetch(`http://127.0.0.1:${server.address().port}/orders`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', 'Idempotency-Key': 'node' },
    body: JSON.stringify(Array(values).fill(0)),
  });
  return response.status;
}

assert.equal(await statusFor(1100), 413);
assert.equal(await statusFor(900), 201);
server.close();
await protection.drain();
await pool.end();
