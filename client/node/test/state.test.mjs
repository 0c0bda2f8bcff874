// A rollback does not reach the objects that a handler has got from earlier middleware.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { newKey, principal, serve } from './support.mjs';

const conflict = (pool) => pool.query('DO $$ BEGIN RAISE serialization_failure; END $$');

function authenticate(req, res, next) {
  req.user = { credits: 0, roles: new Set(), account: { orders: [] }, seen: new Date(0) };
  req.user.self = req.user;
  res.locals.cart = { total: 0 };
  next();
}

/** The statuses of a request whose first run has a conflict, and of its retry. */
async function statusesAfter(change, { inSteps } = {}) {
  let runs = 0;
  const work = async (req, res, pool) => {
    change(req, res);
    if (++runs === 1) await conflict(pool);
  };
  const handler = async (req, res, pool) => {
    await (inSteps
      ? req.idempotency.step('one', () => work(req, res, pool))
      : work(req, res, pool));
    res.status(201).json({});
  };
  const send = await serve(handler, { before: [express.json(), authenticate], inSteps });
  const key = newKey();
  return [(await send(key)).status, (await send(key)).status, runs];
}

const changes = {
  'a number': (req) => (req.user.credits += 10),
  'a nested array': (req) => req.user.account.orders.push(1),
  'a set': (req) => req.user.roles.add('admin'),
  'a date': (req) => req.user.seen.setTime(1),
  'a new property': (req) => (req.user.cached = {}),
  'res.locals': (req, res) => (res.locals.cart.total += 10),
};

for (const [name, change] of Object.entries(changes)) {
  test(`a handler that has changed ${name} does not run again`, async () => {
    assert.deepEqual(await statusesAfter(change), [503, 201, 2]);
  });
}

test('a step that has changed a number does not run again', async () => {
  assert.deepEqual(await statusesAfter(changes['a number'], { inSteps: 'alone' }), [503, 201, 2]);
});

test('a handler that has only read the objects of earlier middleware runs again', async () => {
  const read = (req, res) => {
    req.own = res.locals.own = { credits: req.user.credits };
    req.body.note = 'the package restores the body';
  };
  assert.deepEqual(await statusesAfter(read), [201, 201, 2]);
});

test('keyed() looks at the locals of SvelteKit and the variables of Hono', async (t) => {
  const original = new pg.Pool();
  t.after(() => original.end());
  const { pool, keyed } = idempotency(original, { principal: () => principal, onEvent() {} });
  for (const name of ['locals', 'var']) {
    const handler = keyed(async (first) => {
      if ((first[name].user.credits += 10) === 10) await conflict(pool);
      return Response.json({});
    });
    const request = new Request('http://shop.test/', {
      method: 'POST',
      headers: { 'Idempotency-Key': newKey() },
    });
    assert.equal((await handler({ request, [name]: { user: { credits: 0 } } })).status, 503);
  }
});
