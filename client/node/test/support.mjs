// A service for each test of the package, and the table that it writes to.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { after } from 'node:test';
import express from 'express';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';

const database = new pg.Pool();
export const principal = randomUUID();
export const sqlRow = async (text, ...values) => (await database.query(text, values)).rows[0];
await sqlRow('CREATE TABLE IF NOT EXISTS effects (name text)');
export const effects = async (name) =>
  Number((await sqlRow('SELECT count(*) FROM effects WHERE name = $1', name)).count);
export const insert = (pool, name) => pool.query('INSERT INTO effects VALUES ($1)', [name]);
export const errorUrl = '-c idempotency.error_url=https://example.com/{code}'; // for a connection
export const newKey = () => `01890a5d-ac96-7${randomUUID().slice(15)}`;
/** Each warning comes once per route, so a test of one needs a path of its own, without an id. */
export const newPath = () => `/${randomUUID().replace(/\d/g, (digit) => 'ghijklmnop'[digit])}`;

const toClose = [() => database.end()];
after(() => Promise.all(toClose.map((close) => close())));

/**
 * Serves POST on one path with this handler. Returns a function that sends a request: with this
 * key, or without one.
 * @param settings.inSteps 'alone', or 'inside' of idempotent()
 */
export async function serve(
  handler,
  { options, before = [express.json()], onError, wrap, poolOptions, inSteps, path = '/' } = {},
) {
  const original = new pg.Pool({ max: 3, ...poolOptions });
  const made = idempotency(original, {
    principal: () => principal,
    atomic: true,
    onEvent() {},
    ...options,
  });
  const { pool } = made;
  const run = (req, res) => handler(req, res, pool, original);
  const router = express.Router().post(path, inSteps ? made.inSteps(run) : run);
  const app = express();
  app.use(...before, inSteps === 'alone' ? router : (wrap ?? made.idempotent)(router));
  app.use(
    onError?.(original) ??
      ((error, req, res, next) => res.status(error.status ?? 500).json({ error: error.message })),
  );
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  toClose.push(
    () => server.close(),
    () => original.end(),
  );
  return async (key, body = {}) => {
    const isForm = body instanceof FormData || body instanceof URLSearchParams;
    const headers = {
      ...(!isForm && { 'Content-Type': 'application/json' }),
      ...(key && { 'Idempotency-Key': key }),
    };
    const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, {
      method: 'POST',
      headers,
      body: isForm ? body : JSON.stringify(body),
      redirect: 'manual',
    });
    const text = await response.text();
    return {
      status: response.status,
      headers: response.headers,
      text,
      json: text.startsWith('{') ? JSON.parse(text) : undefined,
    };
  };
}
