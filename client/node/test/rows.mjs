// Rows, errors and events for tests of transactions.
import { randomUUID } from 'node:crypto';
import { sqlRow } from './support.mjs';

/** Rows in the table effects that belong to one test. */
export function newRows() {
  const prefix = `${randomUUID()} `;
  /** @param {string | number} name */
  const sql = (name) => `INSERT INTO effects VALUES ('${prefix}${name}')`;
  return {
    prefix,
    sql,
    /** @type {(client: { query: Function }, name: string) => Promise<void>} */
    write: async (client, name) => {
      await client.query(sql(name));
    },
    /** Deletes the committed rows, and resolves with their sorted names. */
    async take() {
      const text = `WITH gone AS (DELETE FROM effects WHERE starts_with(name, $1) RETURNING name)
        SELECT coalesce(array_agg(substr(name, length($1) + 1) ORDER BY name), '{}') AS names FROM gone`;
      return (await sqlRow(text, prefix)).names;
    },
  };
}

/** @param {string} code the SQLSTATE with which this statement fails */
export const raise = (code) => `DO $$ BEGIN RAISE SQLSTATE '${code}'; END $$`;

/**
 * Resolves with the SQLSTATE of a query that fails, or else with 'ok'.
 * @param {Promise<unknown>} promise
 */
export const codeOf = (promise) =>
  promise.then(
    () => 'ok',
    ({ code }) => code,
  );

export const ignore = () => {};

/**
 * Lets a timer of the package's patience end after 50 ms, in a test that must fail in any case.
 * @param {import('node:test').TestContext} t
 * @param {number} patience its milliseconds
 */
export function hurry(t, patience = 1000) {
  const { setTimeout: start } = globalThis;
  const shorter = (call, time, ...rest) => start(call, time === patience ? 50 : time, ...rest);
  t.mock.method(globalThis, 'setTimeout', shorter);
}

/** A promise, and the function that resolves it. */
export function newEvent() {
  const event = {};
  event.happened = new Promise((resolve) => {
    event.happen = resolve;
  });
  return event;
}

/**
 * Runs a function between BEGIN and COMMIT, and rolls back if it throws.
 * @param {import('pg').Pool} pool
 * @param {(client: import('pg').PoolClient) => Promise<unknown>} work
 */
export async function inTransaction(pool, work, begin = 'BEGIN') {
  const client = await pool.connect();
  try {
    await client.query(begin);
    await work(client);
    return await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

/**
 * The messages of the warnings that come during a test.
 * @param {import('node:test').TestContext} t
 */
export function collectWarnings(t) {
  const warnings = [];
  t.mock.method(process, 'emitWarning', (message) => warnings.push(String(message)));
  return warnings;
}

/**
 * Returns a function that returns all that new connections of a pool have sent to the server.
 * @param {import('pg').Pool} pool
 */
export function recordWire(pool) {
  let sent = '';
  pool.on('connect', ({ connection: { stream } }) => {
    const { write } = stream;
    stream.write = (chunk, ...rest) => {
      sent += chunk;
      return write.call(stream, chunk, ...rest);
    };
  });
  return () => sent;
}
