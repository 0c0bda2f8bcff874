// Hooks run once, after the real commit, and change nothing about the response.
import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import Fastify from 'fastify';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { entries, serveIn } from './entries.mjs';
import { newEvent, raise } from './rows.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const modes = {
  'with a key': { keyOf: newKey },
  'without a key': { keyOf: () => undefined },
};
for (const entry of entries) {
  for (const [mode, { keyOf }] of Object.entries(modes)) {
    test(`${entry}, ${mode}: a hook follows a success, with its connection back in the pool`, async () => {
      const name = randomUUID();
      const seen = [];
      let status = 409;
      const handler = async ({ pool, onCommit }) => {
        if (status === 201) await insert(pool, name);
        onCommit(() => seen.push([original.totalCount - original.idleCount, effects(name)]));
        return { status };
      };
      const { send, original } = await serveIn(entry, handler);
      await send(keyOf());
      status = 201;
      await send(keyOf());
      assert.deepEqual(await Promise.all(seen.flat()), [0, 1]);
    });
  }
}

test('the error of a hook is reported, and the response and later hooks stay', async () => {
  const calls = [];
  const { send, errors } = await serveIn('Express', async ({ pool, onCommit }) => {
    await pool.query('SELECT 1');
    onCommit(() => assert.fail('thrown'));
    onCommit(() => Promise.reject(Object.assign(new Error('rejected'), { code: '40001' })));
    onCommit(() => calls.push('last'));
  });
  const { status, headers } = await send(newKey());
  assert.deepEqual([status, headers.get('idempotent-replay')], [201, null]);
  assert.deepEqual([errors, calls], [['thrown', 'rejected'], ['last']]);
});

test('a hook can add a hook, at once or later', async () => {
  const calls = [];
  const done = newEvent();
  const { send } = await serveIn('Express', async ({ pool, onCommit }) => {
    onCommit(async () => {
      onCommit(() => calls.push('at once'));
      await pool.query('SELECT 1');
      onCommit(() => done.happen(calls.push('later')));
    });
    onCommit(() => calls.push('second'));
  });
  await send(newKey());
  await done.happened;
  assert.deepEqual(calls, ['second', 'at once', 'later']);
});

for (const entry of entries) {
  for (const atomic of [true, false]) {
    test(`${entry}: a hook that is added after the commit runs at once (atomic: ${atomic})`, async () => {
      const responded = newEvent();
      let status;
      let ranAtOnce;
      const handler = async ({ pool, onCommit }) => {
        await insert(pool, 'order');
        ranAtOnce = responded.happened.then(() => {
          let hasRun = false;
          onCommit(() => (hasRun = true));
          return hasRun;
        });
        return { status };
      };
      const { send } = await serveIn(entry, handler, { atomic });
      const results = [];
      for (status of [500, 201]) {
        await send(newKey());
        results.push(ranAtOnce);
      }
      responded.happen();
      assert.deepEqual(await Promise.all(results), [false, true]);
    });
  }
}

test('a hook does not run after a conflict, even if it is added late', async () => {
  const calls = [];
  let addHook;
  const { send } = await serveIn('Express', async ({ pool, onCommit }) => {
    addHook = AsyncResource.bind(() => onCommit(() => calls.push('hook')));
    addHook();
    await pool.query(raise('40001'));
  });
  assert.equal((await send(newKey())).status, 503);
  addHook();
  assert.deepEqual(calls, []);
});

const observers = {
  throws: () => assert.fail('no metrics'),
  rejects: async () => assert.fail('no metrics'),
};
for (const [how, onEvent] of Object.entries(observers)) {
  test(`an observer that ${how} is logged and changes nothing`, async (t) => {
    const log = t.mock.method(console, 'error', () => {});
    let calls = 0;
    const handler = async ({ pool, onCommit }) => {
      await pool.query('SELECT 1');
      onCommit(() => calls++);
    };
    const { send } = await serveIn('Express', handler, { onEvent });
    assert.deepEqual([(await send(newKey())).status, calls], [201, 1]);
    assert.equal(log.mock.calls[0].arguments[0].message, 'no metrics');
  });
}

test('with the transaction off, Fastify waits for a reply in a callback', async (t) => {
  const options = { principal: () => principal, atomic: true };
  const { pool, fastify } = idempotency(new pg.Pool(), options);
  t.after(() => pool.end());
  const app = Fastify();
  await app.register(fastify);
  app.post('/', (request, reply) => {
    pool.query('SELECT 1 / 0', (error) => reply.code(error ? 500 : 201).send({}));
  });
  assert.equal((await app.inject({ method: 'POST', url: '/' })).statusCode, 500);
});
