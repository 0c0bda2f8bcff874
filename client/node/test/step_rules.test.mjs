// Rules for steps: their names, their hooks, and the work around them.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import express from 'express';
import { idempotency } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { newPool } from './own_commits.mjs';
import { ignore, newEvent, newRows, raise } from './rows.mjs';
import { newKey, principal, serve } from './support.mjs';

const rows = newRows();
const { write } = rows;
const inSteps = 'inside';

test('a name that comes twice fails the request, even if the handler catches that', async () => {
  const handler = async ({ idempotency: { step } }, res, pool) => {
    for (const item of ['a', 'b']) await step('reserve', () => write(pool, item)).catch(ignore);
    await step('ship', () => write(pool, 'shipped')).catch(ignore);
    res.status(201).json({});
  };
  const { status, json } = await (await serve(handler, { inSteps }))(newKey());
  assert.match(json.error, /two steps with the name "reserve"/);
  assert.deepEqual([status, await rows.take()], [500, ['a']]);
});

test('no step runs after one whose wait has reached statement_timeout', async () => {
  const [secondBegun, charging, finished] = [newEvent(), newEvent(), newEvent()];
  const first = async ({ idempotency: { step } }, res) => {
    await step('charge', () => charging.happen() ?? finished.happened);
    res.status(201).json({});
  };
  const second = async ({ idempotency: { step } }, res, pool) => {
    secondBegun.happen();
    await charging.happened;
    await step('charge', ignore).catch(() =>
      step('refund', () => write(pool, 'refund')).catch(ignore),
    );
    res.status(402).json({});
  };
  const sendFirst = await serve(first, { inSteps });
  const options = '-c statement_timeout=500ms';
  const sendSecond = await serve(second, { inSteps, poolOptions: { options } });
  const key = newKey();
  const refused = sendSecond(key);
  await secondBegun.happened;
  const charged = sendFirst(key);
  await refused;
  finished.happen();
  const statuses = [(await charged).status, (await refused).status];
  assert.deepEqual([statuses, await rows.take()], [[201, 503], []]);
});

test('a step can follow one whose own function has thrown', async () => {
  const handler = async ({ idempotency: { step } }, res, pool) => {
    const reserve = () => write(pool, 'reserved').then(() => assert.fail('sold out'));
    await step('reserve', reserve).catch(() => step('note', () => write(pool, 'noted')));
    res.status(201).json({});
  };
  const { status } = await (await serve(handler, { inSteps }))(newKey());
  assert.deepEqual([status, await rows.take()], [201, ['noted']]);
});

test('a final status after a timeout in a step is not stored', async () => {
  let statement = raise('57014');
  const handler = async ({ idempotency: { step } }, res, pool) => {
    const status = await step('reserve', () => pool.query(statement)).then(
      () => 201,
      () => 409,
    );
    res.status(status).json({});
  };
  const send = await serve(handler, { inSteps });
  const key = newKey();
  assert.equal((await send(key)).status, 409);
  statement = 'SELECT 1';
  assert.equal((await send(key)).status, 201);
});

test('the result of a step can have any text', async () => {
  const notes = ['ok\ud83d', 'a\0b'];
  const seen = [];
  const handler = async ({ idempotency: { step } }, res) => {
    seen.push(await step('note', () => (seen.length === 0 ? notes : 'it ran again')));
    res.status(503).json({});
  };
  const send = await serve(handler, { inSteps });
  const key = newKey();
  await send(key);
  await send(key);
  assert.deepEqual(seen, [notes, notes]);
});

test('a hook of a step runs once, when that step commits', async () => {
  const log = [];
  let runs = 0;
  const handler = async ({ idempotency: { step, onCommit } }, res, pool) => {
    await step('reserve', async () => {
      onCommit(() => log.push('reserved'));
      if (++runs === 1) await pool.query(raise('40001'));
    });
    log.push('bank');
    if (log.length === 2) throw new Error('the bank is down');
    await step('optional', () => onCommit(() => log.push('never')) ?? assert.fail()).catch(ignore);
    onCommit(() => log.push('done'));
    res.status(201).json({});
  };
  const send = await serve(handler, { inSteps });
  const key = newKey();
  for (const status of [503, 500, 201]) assert.equal((await send(key)).status, status);
  assert.deepEqual(log, ['reserved', 'bank', 'bank', 'done']);
});

/** Sends a request to a handler in steps, after a middleware that runs this statement. */
async function sendAfter(statement) {
  const made = idempotency(newPool(), { atomic: true, principal: () => principal, onEvent() {} });
  const middleware = (req, res, next) => made.pool.query(statement).then(() => next());
  const handler = made.inSteps(async (req, res) => {
    await req.idempotency.step('pay', () => write(made.pool, 'payment'));
    res.status(201).end();
  });
  const app = express().use(made.idempotent(express.Router().post('/', middleware, handler)));
  app.use((error, req, res, next) => res.status(500).send(error.message));
  const request = await listen(app);
  return request({ method: 'POST', headers: { 'Idempotency-Key': newKey() } }, '/');
}

test('a write before the steps fails the request', async () => {
  const response = await sendAfter(rows.sql('audit'));
  assert.match(await response.text(), /POST \/ has written before inSteps\(\).*Write in a step/);
  assert.deepEqual([response.status, await rows.take()], [500, []]);
});

test('a middleware can read before the steps', async () => {
  const response = await sendAfter('SELECT count(*) FROM effects');
  assert.deepEqual([response.status, await rows.take()], [201, ['payment']]);
});
