// A service whose handler keeps its own commits, and ways to disturb it.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after } from 'node:test';
import pg from 'pg';
import { protect } from 'pg-idempotency';
import { effects, insert, newKey, principal, sqlRow } from './support.mjs';

const toClose = [];
after(() => Promise.all(toClose.map((close) => close())));

export function signal() {
  let resolve;
  const promise = new Promise((given) => (resolve = given));
  return Object.assign(promise, { resolve });
}

export function newPool(options) {
  const pool = new pg.Pool(options);
  pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}));
  toClose.push(() => pool.end());
  return pool;
}

/** The status of a response, and the code of its problem or whether it is a replay. */
export function summaryOf({ status, headers, text }) {
  if (headers.has('idempotent-replay')) return `${status} replay`;
  const isProblem = headers.get('content-type') === 'application/problem+json';
  return isProblem ? `${status} ${JSON.parse(text).code}` : `${status}`;
}

/**
 * Protects a handler with keyed(). The handler returns a Response, a status, or nothing for 201.
 * All requests of one service have the same key, unless they name another one.
 */
export function service(handler, { pool = newPool(), pools = pool, path = '/', ...options } = {}) {
  const name = randomUUID();
  const key = newKey();
  const errors = [];
  const onEvent = ({ event, error, detail }) =>
    event === 'failed' && detail !== 'outcome_unknown' && errors.push(error);
  const made = protect(pools, { principal: () => principal, onEvent, ...options });
  const write = (target = pool) => insert(target, name);
  let runs = 0;
  const POST = made.keyed(async ({ idempotency }) => {
    const result = await handler({ ...idempotency, pool, name, write, run: ++runs });
    if (result instanceof Response) return result;
    return Response.json({ run: runs }, { status: Number.isInteger(result) ? result : 201 });
  });
  const request = (headers = { 'Idempotency-Key': key }) =>
    POST(new Request(`http://shop.test${path}`, { method: 'POST', headers })).catch((error) => {
      errors.push(error);
      return new Response(null, { status: 500 });
    });
  const send = async (headers) => {
    const response = await request(headers);
    return summaryOf({
      status: response.status,
      headers: response.headers,
      text: await response.text(),
    });
  };
  return {
    request,
    send,
    key,
    errors,
    pool,
    drain: made.drain,
    rows: () => effects(name),
    runs: () => runs,
  };
}

/**
 * Runs some work in a handler that then responds with 500. Resolves with whether the key has the
 * mark, which its retry shows. An error of the work fails the test.
 */
export async function marks(work, options) {
  const { send, errors, runs } = service(async (context) => {
    if (context.run > 1) return 201;
    await work(context);
    return 500;
  }, options);
  assert.equal(await send(), '500');
  assert.deepEqual(errors, []);
  const retry = await send();
  assert.equal(retry, runs() === 1 ? '409 outcome_unknown' : '201');
  return runs() === 1;
}

/** Lets an hour pass for the attempt that has this key. */
export const age = (key) =>
  sqlRow(
    `UPDATE idempotency_keys SET created_at = created_at - interval '1 hour' WHERE key = $1`,
    key,
  );

/** Cuts the connection of a pool in place of the next replies that match. */
export function loseReply(pool, pattern, times) {
  let left = times;
  pool.on('connect', ({ connection: { stream } }) => {
    const { emit } = stream;
    stream.emit = (event, ...args) => {
      const isLost = event === 'data' && left > 0 && pattern.test(args[0].toString('latin1'));
      if (!isLost) return emit.call(stream, event, ...args);
      left--;
      return stream.destroy();
    };
  });
}
