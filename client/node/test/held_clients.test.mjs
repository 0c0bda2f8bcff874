// What happens when PostgreSQL ends the session of a client that the application has borrowed.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import pg from 'pg';
import { idempotency, protect } from 'pg-idempotency';
import { service } from './own_commits.mjs';
import { principal } from './support.mjs';

const LEADER = fileURLToPath(new URL('leader.mjs', import.meta.url));
const LOGGED_LOSS = /pg-idempotency: lost a database connection/g;

/** @param {string[]} args of leader.mjs */
const loseLock = (...args) => spawnSync(process.execPath, [LEADER, ...args], { encoding: 'utf8' });

for (const setUp of ['protect()', 'idempotency()', 'own commits', 'one transaction']) {
  test(`a process that relies on ending with its lock still ends after ${setUp}`, () => {
    const { stdout, stderr } = loseLock(setUp);
    assert.equal(stdout, '');
    assert.match(stderr, /Unhandled 'error' event/);
  });
}

test('a process survives a lost client after connectKnex(), as with Knex, and logs it', () => {
  const { stdout, stderr } = loseLock('connectKnex()');
  assert.deepEqual([stdout, stderr.match(LOGGED_LOSS)?.length], ['survived\n', 1]);
});

test('the documented listener ends a process after connectKnex()', () => {
  const { status, stdout, stderr } = loseLock('connectKnex()', 'listens');
  assert.deepEqual([status, stdout, stderr], [1, '', '']);
});

for (const [name, setUp] of Object.entries({ protect, idempotency })) {
  test(`${name}() survives the loss of a client that nobody has received yet`, async (t) => {
    const pool = new pg.Pool({ max: 1 });
    t.after(() => pool.end());
    setUp(pool, { principal: () => principal, atomic: false });
    await pool.query('SELECT'); // so that the client is not a new one
    pool.once('acquire', (client) =>
      process.nextTick(() => client.emit('error', new Error('lost in the handover'))),
    );
    const client = await pool.connect();
    await setImmediate();
    const listeners = client.listenerCount('error');
    client.release();
    assert.equal(listeners, 0);
  });
}

test('a process survives a lost client with a listener on each client', () => {
  assert.equal(loseLock('a listener on each client').stdout, 'survived\n');
});

test('a connection that breaks in pool.query() of a second pool fails only its request', async (t) => {
  const pools = [new pg.Pool(), new pg.Pool()].map((pool) => pool.on('error', () => {}));
  t.after(() => Promise.all(pools.map((pool) => pool.end())));
  const breakOff = () => pools[1].query('SELECT pg_terminate_backend(pg_backend_pid())');
  assert.match(await service(breakOff, { pools }).send(), /^50[03]/);
});
