// Takes an advisory lock on a pooled client, loses that session, and says if it has survived.
// Run by held_clients.test.mjs as: leader.mjs SET-UP [listens]
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import pg from 'pg';
import { connectKnex, idempotency, protect } from 'pg-idempotency';
import { exampleOfTypes } from './manual.mjs';

const [setUp, listens] = process.argv.slice(2);
const pool = new pg.Pool({ max: 1 });
const options = { principal: () => 42, keyFormat: 'text' };

/** @param {{ atomic: boolean }} mode */
async function serveKey(mode) {
  const POST = protect(pool, { ...options, ...mode }).keyed(async () => {
    await pool.query('SELECT pg_current_xact_id()');
    return Response.json({});
  });
  const headers = { 'Idempotency-Key': randomUUID() };
  const response = await POST(new Request('http://shop.test/', { method: 'POST', headers }));
  assert.equal(response.status, 200);
}

/** @type {Record<string, () => unknown>} */
const SET_UPS = {
  'protect()': () => protect(pool, options),
  async 'a listener on each client'() {
    new Function('pool', exampleOfTypes('pool.on'))(pool);
    await serveKey({ atomic: false });
  },
  'idempotency()': () => idempotency(pool, options),
  async 'connectKnex()'() {
    const { default: knex } = await import('knex');
    protect(pool, options);
    await connectKnex(knex({ client: 'pg' }), pool).raw('SELECT');
  },
  'own commits': () => serveKey({ atomic: false }),
  'one transaction': () => serveKey({ atomic: true }),
};
await SET_UPS[setUp]();

const client = await pool.connect();
if (listens) new Function('client', exampleOfTypes('client.on'))(client);
await client.query('SELECT pg_advisory_lock(pg_backend_pid())');

// once() of node:events would listen for errors too.
const ended = new Promise((resolve) => client.once('end', resolve));
await new pg.Pool().query('SELECT pg_terminate_backend($1)', [client.processID]);
await ended;
process.stdout.write('survived\n', () => process.exit());
