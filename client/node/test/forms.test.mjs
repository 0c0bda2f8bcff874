// The hidden field with the key of a form, in each entry point.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import express from 'express';
import { Hono } from 'hono';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { entries, serveIn } from './entries.mjs';
import { collectWarnings, newRows, recordWire } from './rows.mjs';
import { newKey, principal, serve } from './support.mjs';

const rows = newRows();

/**
 * @param {typeof FormData | typeof URLSearchParams} Form
 * @param {string[]} keys
 */
function formWith(Form, ...keys) {
  const form = new Form();
  form.append('sku', 'A-1');
  for (const key of keys) form.append('idempotency_key', key);
  return form;
}

/** Sends a form twice. Resolves with the statuses, and the rows that were made. */
async function doubleClick(send, form) {
  const statuses = [(await send(undefined, form)).status, (await send(undefined, form)).status];
  return [...statuses, ...(await rows.take())];
}

async function order({ pool }) {
  await rows.write(pool, 'order');
  return { status: 303, headers: { Location: '/thanks' } };
}

// All of them start before the first test, because the hooks after() do not wait for later ones.
const services = [];
for (const entry of entries) services.push({ entry, ...(await serveIn(entry, order)) });

for (const { entry, send } of services) {
  for (const Form of [URLSearchParams, FormData]) {
    test(`${entry}, ${Form.name}: a double click has one effect`, async () => {
      assert.deepEqual(await doubleClick(send, formWith(Form, newKey())), [303, 303, 'order']);
    });

    test(`${entry}, ${Form.name}: a field that comes twice with one value is that key`, async () => {
      const key = newKey();
      assert.deepEqual(await doubleClick(send, formWith(Form, key, key)), [303, 303, 'order']);
    });

    test(`${entry}, ${Form.name}: a field with two values or with NUL is a 400`, async () => {
      assert.deepEqual(await doubleClick(send, formWith(Form, newKey(), newKey())), [400, 400]);
      assert.deepEqual(await doubleClick(send, formWith(Form, 'a\0')), [400, 400]);
    });

    test(`${entry}, ${Form.name}: a form without the field has no key`, async () => {
      assert.deepEqual(await doubleClick(send, formWith(Form)), [303, 303, 'order', 'order']);
    });
  }
}

test('the server learns whether a script has sent a form, as from all libraries', async () => {
  const { requests } = JSON.parse(await readFile('tests/vectors/scripts.json', 'utf8'));
  // This entry needs no fetch(), which would add headers of its own.
  const { send, original } = await serveIn('keyed()', order);
  const sent = recordWire(original);
  const memberAfter = async (...request) => {
    const start = sent().length;
    await send(...request);
    return /"by_script":(\w+)/.exec(sent().slice(start))?.[1];
  };
  for (const { name, headers, by_script: isByScript } of requests) {
    const member = await memberAfter(undefined, formWith(URLSearchParams, newKey()), { headers });
    assert.equal(member, isByScript ? 'true' : undefined, name);
    assert.equal(await memberAfter(newKey(), formWith(URLSearchParams), { headers }), undefined);
  }
  await rows.take();
});

for (const reader of ['nothing', 'parseBody', 'formData']) {
  test(`Hono finds the field, and the handler its form, after a middleware has called ${reader}`, async (t) => {
    const { pool, keyed } = idempotency(new pg.Pool(), {
      atomic: true,
      principal: () => principal,
    });
    t.after(() => pool.end());
    const middleware = async (c, next) => {
      await c.req[reader]?.();
      await next();
    };
    const handler = keyed(async (c) => {
      await rows.write(pool, (await c.req.formData()).get('sku'));
      return c.redirect('/thanks', 303);
    });
    const app = new Hono().post('/', middleware, handler);
    const send = (key, body) => app.request('/', { method: 'POST', body });
    for (const Form of [URLSearchParams, FormData]) {
      assert.deepEqual(await doubleClick(send, formWith(Form, newKey())), [303, 303, 'A-1']);
    }
  });
}

test('a form that is parsed after idempotent() causes a warning', async (t) => {
  const warnings = collectWarnings(t);
  const parse = express.urlencoded();
  const send = await serve((req, res) => parse(req, res, () => res.redirect(303, '/thanks')));
  await send(undefined, formWith(URLSearchParams, newKey()));
  assert.match(warnings.join(), /POST \/ got a form whose key has no effect.*before this package/);
});
