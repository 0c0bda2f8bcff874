// The browser and the service of tests/docs/client_browser.sh. Prints a line per test.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { fileURLToPath } from 'node:url';
import express from 'express';
import pg from 'pg';
import { protect } from 'pg-idempotency';
import { end, page, test } from './browser.mjs';

const pool = new pg.Pool();
const events = new EventEmitter();
/** What goes wrong. A test sets it before it clicks. */
const faults = { losesResponses: false, hasEndedSession: false, failsAfterCommit: false };

/**
 * Drops the connection in place of the response, which comes after the commit. Chromium repeats a
 * request by itself if its connection was used before, so none is kept alive.
 * @type {import('express').RequestHandler}
 */
function network(req, res, next) {
  res.set('Connection', 'close');
  if (faults.losesResponses && req.method === 'POST') {
    req.socket.write = () => {
      req.socket.destroy();
      events.emit('lost');
      return true;
    };
  }
  next();
}

/** @type {import('express').RequestHandler} */
function authenticate(req, res, next) {
  if (faults.hasEndedSession) return res.redirect('/');
  req.user = req.get('Authorization').replace('Bearer ', '');
  next();
}

const html = `<!doctype html><button id="order">Order</button><output></output>
  <script type="module" src="page.mjs"></script>`;
const routes = () => ({ atomic: !faults.failsAfterCommit });
const server = express()
  .use(network)
  .get('/', (req, res) => res.send(html))
  .get(['/page.mjs', '/client.mjs'], express.static(fileURLToPath(new URL('.', import.meta.url))))
  .use('/orders', express.json(), authenticate)
  .use(protect(pool, { principal: (req) => req.user, routes }))
  .post('/orders', async (req, res) => {
    const values = [req.user, req.body.sku, req.body.quantity];
    await pool.query('INSERT INTO orders VALUES ($1, $2, $3)', values);
    res.status(faults.failsAfterCommit ? 500 : 201).json({});
  })
  .listen(0, '127.0.0.1');
await once(server, 'listening');
const url = `http://127.0.0.1:${server.address().port}/`;

/** @type {(id: string) => Promise<void>} */
const signIn = (id) =>
  page.evaluate((id) => localStorage.setItem('login', JSON.stringify({ id, token: id })), id);

/** Waits for an outcome on the page, and removes it. @param {string} expected */
async function shows(expected) {
  const output = await page.waitForSelector('output:not(:empty)', { timeout: 120_000 });
  assert.equal(await output.evaluate((node) => node.textContent), `order cart 7: ${expected}`);
  await output.evaluate((node) => node.replaceChildren());
}

/** @param {...string} expected */
async function hasOrdersOf(...expected) {
  const { rows } = await pool.query('SELECT customer FROM orders ORDER BY customer');
  const customers = rows.map(({ customer }) => customer);
  assert.deepEqual(customers, expected);
}

/** Returns when the order is committed. Its responses get lost until the test ends that. */
async function orderAndLoseResponse() {
  faults.losesResponses = true;
  await Promise.all([
    once(events, 'lost', { signal: AbortSignal.timeout(120_000) }),
    page.click('#order'),
  ]);
  await hasOrdersOf('a');
}

/** @type {(name: string, run: () => Promise<void>) => Promise<void>} */
const onNewPage = (name, run) =>
  test(name, async () => {
    for (const fault in faults) faults[fault] = false;
    await page.goto(`${url}client.mjs`); // the same origin, without the script
    await page.evaluate(() => localStorage.clear());
    await pool.query('DELETE FROM orders');
    await signIn('a');
    await page.goto(url);
    await run();
  });

await onNewPage('a lost response makes one order', async () => {
  await orderAndLoseResponse();
  faults.losesResponses = false;
  await shows('done');
  await hasOrdersOf('a');
});

await onNewPage('a lost response and a reload make one order', async () => {
  await orderAndLoseResponse();
  await page.reload();
  faults.losesResponses = false;
  await shows('done');
  await hasOrdersOf('a');
  assert.deepEqual(await page.evaluate(() => Object.keys(localStorage)), ['login']);
});

await onNewPage('a click after a reload sends the same key', async () => {
  await orderAndLoseResponse();
  await page.reload();
  await orderAndLoseResponse();
  faults.losesResponses = false;
  await shows('done');
  await hasOrdersOf('a');
});

await onNewPage('a redirect to the login keeps the write for the next session', async () => {
  await orderAndLoseResponse();
  Object.assign(faults, { losesResponses: false, hasEndedSession: true });
  await shows('signed_out');
  faults.hasEndedSession = false;
  await page.reload();
  await shows('done');
  await hasOrdersOf('a');
});

await onNewPage('another user does not send the pending write', async () => {
  await orderAndLoseResponse();
  await signIn('b');
  await shows('signed_out');
  faults.losesResponses = false;
  await page.reload();
  await page.click('#order');
  await shows('done');
  await hasOrdersOf('a', 'b');
  await signIn('a');
  await page.reload();
  await shows('done');
  await hasOrdersOf('a', 'b');
});

await onNewPage(
  'the client stops at outcome_unknown, and a click does not order again',
  async () => {
    faults.failsAfterCommit = true;
    for (let click = 0; click < 2; click++) {
      await page.click('#order');
      await shows('unknown');
    }
    await hasOrdersOf('a');
  },
);

await end();
