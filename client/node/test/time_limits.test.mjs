// When a handler that has lost its connection runs again.
// The conformance rules have the usual cases.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { protect } from 'pg-idempotency';
import { newPool, service } from './own_commits.mjs';
import { collectWarnings, ignore, stopClock } from './rows.mjs';
import { newKey, newPath, principal } from './support.mjs';

const KILL = 'SELECT pg_terminate_backend(pg_backend_pid())';
const LIMITS = /idle_timeout, idle_in_transaction_session_timeout, transaction_timeout or a pooler/;

function loseAfter(pool, pass, milliseconds) {
  pass(milliseconds);
  return pool.query(KILL);
}

/** Resolves with the response and the number of runs. The first run does this work. */
async function outcomeOf(work) {
  const handler = async ({ pool, run }) => void (run === 1 && (await work(pool)));
  const { send, runs } = service(handler, { atomic: true, path: newPath() });
  return [await send(), runs()];
}

test('a handler runs again if it has lost its connection within a second', async (t) => {
  const pass = stopClock(t);
  assert.deepEqual(await outcomeOf((pool) => loseAfter(pool, pass, 999)), ['201', 2]);
});

test('after a second it gets a 503, and the log names the limits', async (t) => {
  const [pass, warnings] = [stopClock(t), collectWarnings(t)];
  const outcome = await outcomeOf((pool) => loseAfter(pool, pass, 1000));
  assert.deepEqual(outcome, ['503 service_unavailable', 1]);
  assert.match(warnings.join(), LIMITS);
});

test('the time after the loss does not count', async (t) => {
  const pass = stopClock(t);
  const work = async (pool) => {
    await pool.query(KILL).catch(ignore);
    pass(5000);
  };
  assert.deepEqual(await outcomeOf(work), ['201', 2]);
});

test('an idle limit below a second allows only one run too', async (t) => {
  stopClock(t);
  const other = newPool();
  const work = async (pool) => {
    await pool.query('SELECT pg_advisory_xact_lock(85)');
    await pool.query("SELECT set_config('idle_in_transaction_session_timeout', '1ms', true)");
    await other.query('SELECT pg_advisory_xact_lock(85)');
  };
  assert.deepEqual(await outcomeOf(work), ['503 service_unavailable', 1]);
});

/** Resolves with the status and the number of runs of a handler in steps. */
async function outcomeInSteps(work) {
  const pool = newPool();
  const { inSteps } = protect(pool, { principal: () => principal, atomic: true, onEvent() {} });
  let runs = 0;
  const POST = inSteps(async ({ idempotency }) => {
    runs++;
    await work(pool, idempotency.step);
    return new Response(null, { status: 201 });
  });
  const headers = { 'Idempotency-Key': newKey() };
  const { status } = await POST(new Request('http://shop.test/', { method: 'POST', headers }));
  return [status, runs];
}

test('a handler cannot go on after a slow step that has lost its connection', async (t) => {
  const pass = stopClock(t);
  const charge = t.mock.fn((pool) => loseAfter(pool, pass, 1000));
  const work = (pool, step) => step('charge', () => charge(pool)).catch(ignore);
  assert.deepEqual(await outcomeInSteps(work), [503, 1]);
  assert.equal(charge.mock.callCount(), 1);
});

test('a slow handler that loses a connection between its steps does not run again', async (t) => {
  const pass = stopClock(t);
  assert.deepEqual(await outcomeInSteps((pool) => loseAfter(pool, pass, 1000)), [503, 1]);
});
