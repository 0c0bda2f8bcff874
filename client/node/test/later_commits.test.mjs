// With own commits, a success is stored only after earlier middleware has committed its writes.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { newPool, service } from './own_commits.mjs';
import { collectWarnings, hurry, ignore } from './rows.mjs';
import { insert, sqlRow } from './support.mjs';

/**
 * Sends a request whose handler works in a transaction that is still open after the response. The
 * handler of a retry writes through the pool. The handler takes those of the steps borrow and begin
 * that earlier middleware has not taken.
 */
async function respondedIn(t, work = ({ write }, client) => write(client), earlierSteps = 2) {
  const pool = newPool();
  let client;
  const borrow = async () => {
    client = await pool.connect();
    t.after(() => client.release(true));
  };
  const steps = [borrow, () => client.query('BEGIN')];
  const hook = t.mock.fn();
  const handler = async (context) => {
    if (context.run > 1) return context.write();
    for (const step of steps.slice(earlierSteps)) await step();
    context.onCommit(hook);
    return work(context, client);
  };
  const made = service(handler, { pool });
  for (const step of steps.slice(0, earlierSteps)) await step();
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

test('the success and its hooks follow the commit of earlier middleware', async (t) => {
  const { client, send, rows, hooks, drain } = await respondedIn(t);
  const retry = send();
  assert.equal(hooks(), 0);
  await client.query('COMMIT');
  await drain();
  assert.deepEqual([await retry, await rows(), hooks()], ['201 replay', 1, 1]);
});

for (const [ending, end] of Object.entries(ENDINGS)) {
  test(`the retry runs if earlier middleware ends with ${ending}`, async (t) => {
    const { client, send, rows, hooks } = await respondedIn(t);
    await end(client);
    assert.deepEqual([await send(), await rows(), hooks()], ['201', 1, 0]);
  });
}

test('the retry runs after the rollback of a write that the handler has not awaited', async (t) => {
  const work = ({ write }, client) => void write(client);
  const { client, send, rows } = await respondedIn(t, work);
  await client.query('ROLLBACK');
  assert.deepEqual([await send(), await rows()], ['201', 1]);
});

test('the retry runs after the rollback of a notification', async (t) => {
  const work = (context, client) => client.query("SELECT pg_notify('orders', 'new')");
  const { client, send } = await respondedIn(t, work);
  await client.query('ROLLBACK');
  assert.equal(await send(), '201');
});

for (const [earlierSteps, borrower] of ['the handler', 'earlier middleware'].entries()) {
  test(`the handler's own transaction on a client of ${borrower} has no say`, async (t) => {
    const work = ({ write }, client) => write().then(() => write(client));
    const { client, send, rows, hooks } = await respondedIn(t, work, earlierSteps);
    assert.deepEqual([await send(), hooks()], ['201 replay', 1]);
    await client.query('ROLLBACK');
    assert.deepEqual([await send(), await rows()], ['201 replay', 1]);
  });
}

const chooseTenant = (client) => client.query("SELECT set_config('app.tenant', '1', true)");
const WORK_WITHOUT_WRITE = {
  'only read': (context, client) => chooseTenant(client),
  'written elsewhere before': ({ write }, client) => write().then(() => chooseTenant(client)),
  'written elsewhere afterwards': ({ write }, client) => chooseTenant(client).then(() => write()),
};
for (const [kind, work] of Object.entries(WORK_WITHOUT_WRITE)) {
  test(`earlier middleware can roll back if the handler has ${kind}`, async (t) => {
    collectWarnings(t);
    const { client, send, hooks } = await respondedIn(t, work);
    await client.query('ROLLBACK');
    assert.deepEqual([await send(), hooks()], ['201 replay', 1]);
  });
}

test('a rollback after another write has committed leaves an unknown outcome', async (t) => {
  t.mock.method(console, 'error', ignore);
  collectWarnings(t);
  const work = ({ write }, client) => write().then(() => write(client));
  const { client, send, rows } = await respondedIn(t, work);
  await client.query('ROLLBACK');
  assert.deepEqual([await send(), await rows()], ['409 outcome_unknown', 1]);
});

test('a success is stored after a commit that has nothing to mark', async (t) => {
  const work = (context, client) => void client.query('SELECT now()');
  const { client, send } = await respondedIn(t, work);
  await client.query('COMMIT');
  assert.equal(await send(), '201 replay');
});

test('a success after a read does not wait for the transaction', async (t) => {
  const { send } = await respondedIn(t, (context, client) => client.query('SELECT 1'));
  assert.equal(await send(), '201 replay');
});

test('a success does not wait for a transaction that follows its commit', async (t) => {
  const work = async (context, client) => {
    await insert(client, randomUUID());
    await client.query('COMMIT');
    await client.query('BEGIN');
  };
  const { send } = await respondedIn(t, work);
  assert.equal(await send(), '201 replay');
});

test('a transaction that nobody ends keeps neither a shutdown waiting nor a success', async (t) => {
  hurry(t, 3000);
  const { drain, key } = await respondedIn(t);
  await drain();
  const { state } = await sqlRow('SELECT state FROM idempotency_keys WHERE key = $1', key);
  assert.equal(state, 'in_progress');
});
