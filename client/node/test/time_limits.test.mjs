// A time limit ends the session of a handler. The conformance rules have the usual cases.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { newPool, service } from './own_commits.mjs';
import { collectWarnings } from './rows.mjs';
import { newPath } from './support.mjs';

/** Resolves with the response and the number of runs. */
async function outcomeOf(work) {
  const { send, runs } = service(({ pool }) => work(pool), { atomic: true, path: newPath() });
  return [await send(), runs()];
}

test('an idle limit gives a 503, and the log names the limits', async (t) => {
  const [other, warnings] = [newPool(), collectWarnings(t)];
  const work = async (pool) => {
    await pool.query('SELECT pg_advisory_xact_lock(85)');
    await pool.query("SELECT set_config('idle_in_transaction_session_timeout', '1ms', true)");
    await other.query('SELECT pg_advisory_xact_lock(85)');
  };
  assert.deepEqual(await outcomeOf(work), ['503 service_unavailable', 1]);
  assert.match(warnings.join(), /idle_timeout, idle_in_transaction_session_timeout or transaction/);
});

test('another loss of the connection gives a 503, and names no limit', async (t) => {
  const warnings = collectWarnings(t);
  const work = (pool) => pool.query('SELECT pg_terminate_backend(pg_backend_pid())');
  assert.deepEqual([await outcomeOf(work), warnings], [['503 service_unavailable', 1], []]);
});
