// What an application gets if it passes only a pool and a user.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import { idempotency, protect } from 'pg-idempotency';
import { entries, listen, serveIn } from './entries.mjs';
import { newPool, service, summaryOf } from './own_commits.mjs';
import { collectWarnings, raise } from './rows.mjs';
import { effects, insert, newKey, newPath, principal, serve } from './support.mjs';

const nobody = () => undefined;

for (const make of [protect, idempotency]) {
  test(`${make.name}(): an error response keeps its write, with or without a key`, async (t) => {
    const [original, name, warnings] = [newPool(), randomUUID(), collectWarnings(t)];
    const { keyed, pool = original } = make(original, { principal: () => principal });
    const POST = keyed(() => insert(pool, name).then(() => new Response(null, { status: 401 })));
    for (const headers of [{}, { 'Idempotency-Key': newKey() }])
      await POST(new Request('http://shop.test/', { method: 'POST', headers }));
    assert.deepEqual([await effects(name), warnings], [2, []]);
  });

  test(`${make.name}(): transactionWithoutKey can only be false`, () => {
    const start = (transactionWithoutKey) =>
      make(newPool(), { principal: nobody, transactionWithoutKey });
    start(false);
    assert.throws(() => start(true), /transactionWithoutKey can only be false.*of its own/);
  });

  test(`${make.name}(): an isolation level needs the option atomic`, () => {
    const start = (atomic) =>
      make(newPool(), { principal: nobody, isolationLevel: 'serializable', atomic });
    [true, false].forEach(start);
    assert.throws(() => start(undefined), /isolationLevel applies only in one transaction/);
  });
}

test('any text is a key', async () => {
  const { send } = service(({ write }) => write());
  const headers = { 'Idempotency-Key': `order-${randomUUID()}` };
  assert.deepEqual([await send(headers), await send(headers)], ['201', '201 replay']);
});

for (const inSteps of [undefined, 'alone']) {
  test(`a ${inSteps ? 'step' : 'handler'} runs once, and its retry starts afresh`, async () => {
    const balances = [];
    const load = (req, res, next) => next(void (req.balance = 100));
    const handler = async (req, res, pool) => {
      const debit = async () => {
        balances.push((req.balance -= 10));
        if (balances.length === 1) await pool.query(raise('40P01'));
      };
      await (inSteps ? req.idempotency.step('debit', debit) : debit());
      res.status(201).json({ attempt: req.idempotency.attempt });
    };
    const send = await serve(handler, { before: [express.json(), load], inSteps });
    const key = newKey();
    const [first, retry] = [await send(key), await send(key)];
    assert.deepEqual([first.status, first.headers.get('retry-after')], [503, '1']);
    assert.deepEqual([retry.json, balances], [{ attempt: 1 }, [90, 90]]);
  });
}

for (const entry of entries) {
  test(`${entry}: a required key without a user gets a 401, and one line in the log`, async (t) => {
    const [warnings, events, target] = [collectWarnings(t), [], newPath()];
    const onEvent = ({ event, status, detail }) => events.push(`${event} ${status} ${detail}`);
    const options = { principal: nobody, keyRequired: true, atomic: false, onEvent };
    const { send } = await serveIn(entry, assert.fail, options);
    for (const key of [newKey(), newKey()])
      assert.equal(summaryOf(await send(key, undefined, { target })), '401 unknown_principal');
    assert.deepEqual(events, Array(2).fill('refused 401 unknown_principal'));
    assert.equal(warnings.length, 1);
    assert.match(warnings[0], /^.*POST \/.* option guest.* exclude: true/);
  });
}

const PASSING = {
  'no header': [{ keyRequired: true }, {}],
  'a guest': [{ keyRequired: true, guest: () => 'a secret id of a visitor, from a cookie' }],
  'an excluded route': [{ keyRequired: true, routes: { '/**': { exclude: true } } }],
  'an optional key': [{ keyRequired: true, routes: { '/**': { keyRequired: false } } }],
};
for (const [kind, [options, headers]] of Object.entries(PASSING)) {
  test(`a request without a user passes with ${kind}`, async (t) => {
    collectWarnings(t);
    const { send } = service(({ write }) => write(), { principal: nobody, ...options });
    assert.equal(await send(headers), '201');
  });
}

/** Serves a handler in steps behind the middleware. Its bank is down for the first request. */
async function paymentsBehind(routes, between = (req, res, next) => next()) {
  const [pool, name, key] = [newPool(), randomUUID(), newKey()];
  const protection = protect(pool, { principal: () => principal, routes, onEvent() {} });
  let isDown = true;
  const pay = async (req, res) => {
    await req.idempotency.step('reserve', () => insert(pool, name));
    if (isDown) throw new Error('the bank is down');
    res.status(201).json({});
  };
  const app = express().set('env', 'test').use(express.json(), protection);
  app.use((req, res, next) => between(req, res, next, pool)).post('/', protection.inSteps(pay));
  const request = await listen(app);
  const send = async (body = '{}') => {
    const headers = { 'Idempotency-Key': key, 'Content-Type': 'application/json' };
    const response = await request({ method: 'POST', headers, body }, '/');
    isDown = false;
    return summaryOf({
      status: response.status,
      headers: response.headers,
      text: await response.text(),
    });
  };
  return { send, rows: () => effects(name) };
}

test('steps behind the middleware do not run without the rule atomic', async (t) => {
  t.mock.method(console, 'error', () => {});
  const { send, rows } = await paymentsBehind({});
  assert.deepEqual([await send(), await send(), await rows()], ['500', '500', 0]);
});

test('steps behind the middleware go on after a failure with the rule atomic', async () => {
  const { send, rows } = await paymentsBehind({ 'POST /': { atomic: true } });
  assert.deepEqual(
    [await send(), await send('{"other": 1}'), await send(), await send(), await rows()],
    ['500', '422 idempotency_key_reuse', '201', '201 replay', 1],
  );
});

test('a write between the middleware and the steps fails, and is not repeated', async (t) => {
  t.mock.method(console, 'error', () => {});
  collectWarnings(t);
  const log = (req, res, next, pool) => insert(pool, 'log').then(() => next());
  const { send, rows } = await paymentsBehind({}, log);
  assert.deepEqual([await send(), await send(), await rows()], ['500', '409 outcome_unknown', 0]);
});
