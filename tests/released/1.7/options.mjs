// Uses the member detail, which version 1.7 added to the events of the Node package.
// Run by tests/released/run.sh in a database with our tables.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import express from 'express';
import pg from 'pg';
import { current, protect } from 'pg-idempotency';

const events = [];
const pool = new pg.Pool();
const protection = protect(pool, {
  principal: () => 'node',
  keyFormat: 'text',
  atomic: false,
  onEvent: ({ event, status, detail }) => events.push(`${event} ${status} ${detail}`),
});
const app = express().use(protection);
app.post('/payments', async (req, res) => {
  await current().markEffect();
  res.sendStatus(502);
});
const server = app.listen(0, '127.0.0.1');
await once(server, 'listening');

for (const status of [502, 409]) {
  const url = `http://127.0.0.1:${server.address().port}/payments`;
  const response = await fetch(url, { method: 'POST', headers: { 'Idempotency-Key': 'pay-1' } });
  await response.arrayBuffer();
  assert.equal(response.status, status);
}
server.close();
await protection.drain();
await pool.end();
assert.ok(events.includes('failed 502 outcome_unknown'), events.join());
assert.ok(events.includes('refused 409 outcome_unknown'), events.join());
