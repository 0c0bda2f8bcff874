// With own commits, a success is stored only after the commit of its writes, whoever sends that.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { newPool, service } from './own_commits.mjs';
import { collectWarnings, hurry, ignore } from './rows.mjs';
import { insert, sqlRow } from './support.mjs';

const BORROWERS = ['earlier middleware', 'the handler'];

/**
 * Sends a request whose handler works in a transaction that is still open after the response. The
 * handler of a retry writes through the pool.
 */
async function respondedIn(t, borrower, work = ({ write }, client) => write(client)) {
  const pool = newPool();
  let client;
  const begin = async () => {
    client = await pool.connect();
    t.after(() => client.release(true));
    await client.query('BEGIN');
  };
  const hook = t.mock.fn();
  const handler = async (context) => {
    if (context.run > 1) return context.write();
    if (borrower === 'the handler') await begin();
    context.onCommit(hook);
    return work(context, client);
  };
  const made = service(handler, { pool });
  if (borrower === 'earlier middleware') await begin();
  assert.equal(await made.send(), '201');
  return { ...made, client, hooks: () => hook.mock.callCount() };
}

const ENDINGS = {
  'a rollback': (client) => client.query('ROLLBACK'),
  'a commit after an error': async (client) => {
    await client.query('SELECT 1 / 0').catch(ignore);
    await client.query('COMMIT');
  },
  'a commit that fails': async (client) => {
    await client.query(`CREATE TEMPORARY TABLE seats (id integer UNIQUE DEFERRABLE INITIALLY DEFERRED);
      INSERT INTO seats VALUES (1), (1)`);
    await assert.rejects(client.query('COMMIT'), { code: '23505' });
  },
  'the loss of the connection': (client) =>
    sqlRow('SELECT pg_terminate_backend($1)', client.processID),
};

for (const borrower of BORROWERS) {
  test(`a transaction of ${borrower}: the success and its hooks follow the commit`, async (t) => {
    const { client, send, rows, hooks, drain } = await respondedIn(t, borrower);
    const retry = send();
    assert.equal(hooks(), 0);
    await client.query('COMMIT');
    await drain();
    assert.deepEqual([await retry, await rows(), hooks()], ['201 replay', 1, 1]);
  });

  for (const [ending, end] of Object.entries(ENDINGS)) {
    test(`a transaction of ${borrower}: the retry runs after ${ending}`, async (t) => {
      const { client, send, rows, hooks } = await respondedIn(t, borrower);
      await end(client);
      assert.deepEqual([await send(), await rows(), hooks()], ['201', 1, 0]);
    });
  }
}

test('a rollback after another write has committed leaves an unknown outcome', async (t) => {
  t.mock.method(console, 'error', ignore);
  collectWarnings(t);
  const work = ({ write }, client) => write().then(() => write(client));
  const { client, send, rows } = await respondedIn(t, BORROWERS[0], work);
  await client.query('ROLLBACK');
  assert.deepEqual([await send(), await rows()], ['409 outcome_unknown', 1]);
});

test('a success is stored after a commit that has nothing to mark', async (t) => {
  const work = (context, client) => client.query('SELECT now()');
  const { client, send } = await respondedIn(t, BORROWERS[0], work);
  await client.query('COMMIT');
  assert.equal(await send(), '201 replay');
});

test('a success after a read does not wait for the transaction', async (t) => {
  const { send } = await respondedIn(t, BORROWERS[0], (context, client) =>
    client.query('SELECT 1'),
  );
  assert.equal(await send(), '201 replay');
});

test('a success does not wait for a transaction that follows its commit', async (t) => {
  const work = async (context, client) => {
    await insert(client, randomUUID());
    await client.query('COMMIT');
    await client.query('BEGIN');
  };
  const { send } = await respondedIn(t, BORROWERS[0], work);
  assert.equal(await send(), '201 replay');
});

test('a transaction that nobody ends keeps neither a shutdown waiting nor a success', async (t) => {
  hurry(t, 3000);
  const { drain, key } = await respondedIn(t, BORROWERS[0]);
  await drain();
  const { state } = await sqlRow('SELECT state FROM idempotency_keys WHERE key = $1', key);
  assert.equal(state, 'in_progress');
});
