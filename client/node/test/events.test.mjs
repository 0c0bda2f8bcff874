// The events and log lines that an operator's alerts rely on.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { beforeEach, test } from 'node:test';
import express from 'express';
import { install, protect } from 'pg-idempotency';
import { entries, listen, serveIn } from './entries.mjs';
import { post } from './log_support.mjs';
import { newPool, service } from './own_commits.mjs';
import { newKey, principal, serve, sqlRow } from './support.mjs';

let events = [];
let lines = [];
const onEvent = (event) => events.push(event);
const eventsOf = (kind) => events.filter(({ event }) => event === kind);
const failedStatuses = () => eventsOf('failed').map(({ status }) => status);
const summaries = () => events.map(({ event, status, detail }) => [event, status, detail]);

console.error = (...parts) => lines.push(parts.join(' '));
beforeEach(() => {
  events = [];
  lines = [];
});

const failAfterMark = ({ markEffect }) => markEffect().then(() => 502);

test('an unknown outcome follows not_stored, and its line names the case', async () => {
  const options = { onEvent, path: '/refunds', correlationId: () => 'c-1' };
  const { send, key } = service(failAfterMark, options);
  await send();
  assert.deepEqual(summaries().slice(1), [
    ['not_stored', 502, undefined],
    ['failed', 502, 'outcome_unknown'],
  ]);
  const line =
    'pg-idempotency: POST /refunds: the request failed after it may have written, so it has an ' +
    'unknown outcome. Retries are refused until you release or resolve it: ' +
    `principal_id ${principal}, key ${key}, user "${principal}" (Correlation-Id c-1)`;
  assert.deepEqual([lines, events.at(-1).error.message], [[line], line]);
});

test('the default onEvent does not log a case again', async () => {
  const pool = newPool();
  const { keyed } = protect(pool, { principal: () => principal, atomic: false });
  const handler = keyed(async ({ idempotency }) => {
    return new Response(null, { status: await failAfterMark(idempotency) });
  });
  await post((init, path) => handler(new Request(`http://shop.test${path}`, init)), '/');
  assert.equal(lines.length, 1);
});

test('no id can begin a line of the log, or fill it', async () => {
  const id = () => `a"\n\u2028\u0085${'b'.repeat(5000)}`;
  await service(failAfterMark, { principal: id, tenant: id, correlationId: () => 'c\nd' }).send();
  assert.match(lines[0], /^[ -~]{1,1200}$/);
  assert.match(lines[0], /user "a\\".*tenant "a\\"/);
});

test('a mark whose key cannot be closed is one unknown outcome, with its cause', async (t) => {
  // PostgreSQL refuses each close, because JSON there has no NUL.
  const { stringify } = JSON;
  t.mock.method(JSON, 'stringify', (value) => stringify(value?.status ? { status: '\0' } : value));
  await service(({ markEffect }) => markEffect(), { onEvent }).send();
  assert.deepEqual(summaries().slice(1), [
    ['in_doubt', 201, undefined],
    ['failed', 201, 'outcome_unknown'],
  ]);
  assert.match(lines.join(), /Unicode/);
});

for (const entry of entries) {
  test(`${entry}: a response that one transaction refuses is one failed event`, async () => {
    const stream = () => ({ headers: { 'Content-Type': 'text/event-stream' }, body: 'data' });
    const redirect = async ({ pool }) => {
      await pool.query("INSERT INTO effects VALUES ('redirect')");
      return { status: 307, headers: { Location: '/' } };
    };
    const doomed = ({ pool }) => pool.query("PREPARE TRANSACTION 'doomed'").catch(() => {});
    for (const handler of [redirect, doomed, ...(entry.endsWith('()') ? [stream] : [])]) {
      events = [];
      const { send } = await serveIn(entry, handler, { onEvent });
      assert.deepEqual([(await send(newKey())).status, failedStatuses()], [500, [500]]);
    }
  });

  test(`${entry}: an exception of the handler is no failed event, even with 42501`, async () => {
    const handler = ({ pool }) => pool.query("DO $$ BEGIN RAISE SQLSTATE '42501'; END $$");
    const { send } = await serveIn(entry, handler, { onEvent });
    assert.deepEqual([(await send(newKey())).status, failedStatuses()], [500, []]);
    assert.doesNotMatch(lines.join(), /GRANT/);
  });
}

for (const [name, options] of Object.entries({
  'a wrong id': { principal: () => ({}) },
  'a wrong rule': { routes: () => ({ wrong: true }) },
})) {
  test(`${name} is one failed event`, async () => {
    const { send } = service(() => {}, { onEvent, ...options });
    assert.deepEqual([await send(), failedStatuses()], ['500', [500]]);
  });
}

test('a handler in steps that is not finished is one failed event', async () => {
  const handler = () => Promise.reject(Object.assign(new Error('of a bank'), { status: 409 }));
  const send = await serve(handler, { inSteps: 'alone', options: { onEvent } });
  assert.deepEqual([(await send(newKey())).status, failedStatuses()], [503, [503]]);
});

test('two steps that run out of attempts together are one failed event', async () => {
  const handler = ({ idempotency: { step } }, res, pool) => {
    const conflict = () => pool.query("DO $$ BEGIN RAISE SQLSTATE '40001'; END $$");
    return Promise.allSettled([step('a', conflict), step('b', conflict)]).then(() => res.end());
  };
  const send = await serve(handler, { inSteps: 'alone', options: { onEvent } });
  assert.deepEqual([(await send(newKey())).status, failedStatuses()], [503, [503]]);
});

test('a handler in steps without a key is refused with the code of that problem', async () => {
  for (const atomic of [true, false]) {
    events = [];
    const options = { onEvent, atomic };
    const send = await serve(assert.fail, { inSteps: 'inside', options });
    assert.equal((await send()).status, 400);
    assert.deepEqual(summaries(), [['refused', 400, 'validation_failed']]);
  }
});

/** An empty database, and a service in it whose role has a name that needs quotes. */
async function newService(atomic) {
  const database = `grants_${randomUUID().slice(0, 8)}`;
  const user = `Ann's ${database}`;
  await sqlRow(`CREATE DATABASE ${database}`);
  await sqlRow(`CREATE ROLE "${user}" LOGIN`);
  const options = { principal: () => principal, atomic, onEvent };
  const app = express().set('env', 'test');
  app.use(protect(newPool({ database, user }), options), (req, res) => res.status(201).json({}));
  const grant = `SELECT idempotency.idempotency_grant('"Ann''s ${database}"');`;
  return { owner: newPool({ database }), role: `"${user}"`, grant, request: await listen(app) };
}

for (const atomic of [true, false]) {
  test(`atomic: ${atomic}: a first request tells a missing grant from a missing installation`, async () => {
    const { owner, role, grant, request } = await newService(atomic);
    assert.deepEqual([await post(request, '/'), failedStatuses()], ['500', [500]]);
    assert.match(events.pop().detail, /npx pg-idempotency install/);

    await install(owner);
    await owner.query('REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC');
    assert.deepEqual([await post(request, '/'), failedStatuses()], ['500', [500]]);
    assert.deepEqual(lines, [
      `pg-idempotency: The role ${role} may not use pg_idempotency (permission denied for schema ` +
        `idempotency). Run as an administrator: ${grant}`,
    ]);

    await owner.query(grant);
    assert.equal(await post(request, '/'), '201');
  });

  test(`atomic: ${atomic}: a missing grant for the close is named too`, async () => {
    const { owner, role, grant, request } = await newService(atomic);
    await install(owner);
    await owner.query(grant);
    await owner.query(
      `REVOKE EXECUTE ON FUNCTION idempotency.idempotency_close FROM PUBLIC, ${role}`,
    );
    await post(request, '/');
    assert.deepEqual([lines.length, eventsOf('failed').length], [1, 1]);
    assert.ok(lines[0].includes(grant), lines[0]);
  });
}
