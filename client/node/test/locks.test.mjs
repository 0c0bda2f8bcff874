// An advisory lock that a handler releases is held until the commit of its request.
import assert from 'node:assert/strict';
import { randomInt } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { test } from 'node:test';
import { newKey, serve, sqlRow } from './support.mjs';

/** Whether another session could take the lock now. */
const isFree = async (key) =>
  (await sqlRow(`SELECT pg_try_advisory_xact_lock(${key}) AS free`)).free;
const newLock = () => randomInt(2 ** 31);

const ways = {
  'a lock': (key) => [`SELECT pg_advisory_lock(${key})`, `SELECT pg_advisory_unlock(${key})`],
  'a shared lock': (key) => [
    `SELECT pg_try_advisory_lock_shared(${key})`,
    `SELECT pg_advisory_unlock_shared(${key})`,
  ],
  'a lock that ends with all others': (key) => [
    `SELECT pg_advisory_lock(${key})`,
    'SELECT pg_advisory_unlock_all()',
  ],
  'a lock that ends in a transaction that rolls back': (key) => [
    `SELECT pg_advisory_lock(${key})`,
    'BEGIN',
    `SELECT pg_advisory_unlock(${key})`,
    'ROLLBACK',
  ],
};
for (const [kind, statementsFor] of Object.entries(ways)) {
  test(`${kind} is held until the commit, and no longer`, async () => {
    const send = await serve(async (req, res, pool) => {
      const client = await pool.connect();
      for (const statement of statementsFor(req.body.lock)) await client.query(statement);
      client.release();
      res.status(201).json({ wasFree: await isFree(req.body.lock) });
    });
    const locks = [`${newLock()}`, `-${newLock()}123456`, `-${newLock()}, -${newLock()}`];
    for (const lock of locks) {
      const { json } = await send(newKey(), { lock });
      assert.deepEqual([lock, json, await isFree(lock)], [lock, { wasFree: false }, true]);
    }
  });
}

for (const waits of [true, false]) {
  const how = waits ? 'and wait for that' : 'and its client at once';
  test(`a handler can release its lock after the response, ${how}`, async () => {
    const lock = newLock();
    let unlocked;
    const send = await serve(async (req, res, pool) => {
      const client = await pool.connect();
      await client.query('SELECT pg_advisory_lock($1)', [lock]);
      res.status(201).json({});
      await nextTurn();
      unlocked = client.query('SELECT pg_advisory_unlock($1) AS held', [lock]);
      if (waits) await unlocked;
      client.release();
    });
    await send(newKey());
    await nextTurn();
    assert.deepEqual([(await unlocked).rows, await isFree(lock)], [[{ held: true }], true]);
  });
}

test('a request that is doomed leaves no lock in the pool', async () => {
  const lock = newLock();
  const send = await serve(
    async (req, res, pool) => {
      const client = await pool.connect();
      await client.query('SELECT pg_advisory_lock($1)', [lock]);
      try {
        await client.query('COMMIT AND CHAIN');
      } finally {
        await client.query('SELECT pg_advisory_unlock($1)', [lock]).finally(client.release);
      }
    },
    { poolOptions: { idleTimeoutMillis: 0 } },
  );
  assert.equal((await send(newKey())).status, 500);
  await sqlRow('SELECT pg_advisory_xact_lock($1)', lock); // it waits until the session has ended
});
