// Random handlers run on a plain pool and behind the package. Both have to commit the same rows, or
// the request has to fail and commit none.
// For a longer run, set RANDOM_HANDLERS and RANDOM_SEED.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import pg from 'pg';
import { newRows } from './rows.mjs';
import { newKey, serve } from './support.mjs';

/** @typedef {{ on: 'pool' | 'client' | 'other', query: string | object }} Step */

const count = Number(process.env.RANDOM_HANDLERS ?? 150);
let state = Number(process.env.RANDOM_SEED ?? 1);
const rows = newRows();
let lastRow = 0;

/** @param {number} limit */
function randomBelow(limit) {
  state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
  return Math.floor((state / 2 ** 32) * limit);
}
const oneOf = (...choices) => choices[randomBelow(choices.length)];
const several = (most, make) => Array.from({ length: 1 + randomBelow(most) }, make).flat();

const write = () => rows.sql(++lastRow);
const statement = () =>
  oneOf(
    write,
    write,
    write,
    write,
    () => `WITH hidden AS (${write()}) SELECT 1`,
    () => `${write()}; ${oneOf(write(), 'SELECT 1 / 0')}`,
    () => 'SELECT 1',
    () => oneOf('SELECT 1 / 0', 'NO STATEMENT', { text: 'SELECT $1', values: 'no array' }),
  )();

/** @returns {Step[]} */
const outside = () => [{ on: oneOf('pool', 'other'), query: statement() }];

/** @returns {Step[]} */
const onClient = (query) => [{ on: 'client', query }];

/** Savepoints need not match: PostgreSQL has a result for each order. */
function savepoint() {
  const command = oneOf('SAVEPOINT', 'SAVEPOINT', 'ROLLBACK TO', 'ROLLBACK TO', 'RELEASE');
  return onClient(`${command} ${oneOf('a', 'A', 'statement')}`);
}

/** @returns {Step[]} */
function transaction() {
  const inside = () => onClient(statement());
  return [
    ...onClient(oneOf('BEGIN', 'start transaction', 'BEGIN; SAVEPOINT a', `${write()}; BEGIN`)),
    ...several(6, () => oneOf(inside, inside, inside, savepoint, savepoint, outside)()),
    ...onClient(oneOf('COMMIT', 'END', `COMMIT; ${write()}`, 'ROLLBACK', 'ABORT; SELECT 1')),
  ];
}

/**
 * Runs a handler that catches each error. Resolves with the outcome of each step.
 * @param {pg.Pool} pool
 * @param {Step[]} steps
 */
async function run(pool, steps) {
  const targets = { pool, client: await pool.connect(), other: await pool.connect() };
  const outcomes = [];
  for (const { on, query } of steps) {
    const outcome = targets[on].query(structuredClone(query)).then(
      () => 'ok',
      ({ code }) => code ?? 'refused',
    );
    outcomes.push(await outcome);
  }
  targets.client.release();
  targets.other.release();
  return outcomes;
}

test('random handlers commit what they commit on a plain pool, or fail and commit nothing', async (t) => {
  const plain = new pg.Pool();
  t.after(() => plain.end());
  const send = await serve(async (req, res, pool) => {
    res.status(201).json({ outcomes: await run(pool, req.body.steps) });
  });
  let refused = 0;
  for (let n = 0; n < count; n++) {
    const steps = several(3, () => oneOf(outside, transaction)());
    const expected = { status: 201, outcomes: await run(plain, steps), names: await rows.take() };
    const { status, json } = await send(n % 2 ? newKey() : undefined, { steps });
    const actual = { status, outcomes: json.outcomes, names: await rows.take() };
    if (status === 500 && actual.names.length === 0) refused++;
    else assert.deepEqual({ steps, ...actual }, { steps, ...expected });
  }
  t.diagnostic(`${refused} of ${count} handlers were refused`);
  assert.ok(refused < count / 7, `${refused} of ${count} handlers were refused`);
});

/**
 * Runs each list of queries on a client of its own, all at the same time. A null is a pause.
 * @param {pg.Pool} pool
 * @param {(string | object | null)[][]} tasks
 */
function runInParallel(pool, tasks) {
  const runTask = async (queries) => {
    const client = await pool.connect();
    for (const query of queries) {
      await (query ? client.query(structuredClone(query)).catch(() => {}) : nextTurn());
    }
    client.release();
  };
  return Promise.all(tasks.map(runTask));
}

test('random tasks that run in parallel commit the same rows too, or none', async (t) => {
  const plain = new pg.Pool();
  t.after(() => plain.end());
  const send = await serve(async (req, res, pool) => {
    await runInParallel(pool, req.body.tasks);
    res.status(201).json({});
  });
  const queries = () => several(3, () => oneOf(statement(), statement(), null));
  const inTransaction = () => ['BEGIN', ...queries(), oneOf('COMMIT', 'ROLLBACK')];
  let refused = 0;
  for (let n = 0; n < count / 3; n++) {
    const tasks = Array.from({ length: 3 }, () => oneOf(queries, inTransaction)());
    await runInParallel(plain, tasks);
    const expected = { tasks, status: 201, names: await rows.take() };
    const { status } = await send(n % 2 ? newKey() : undefined, { tasks });
    const actual = { tasks, status, names: await rows.take() };
    if (status === 500 && actual.names.length === 0) refused++;
    else assert.deepEqual(actual, expected);
  }
  t.diagnostic(`${refused} of ${count / 3} handlers were refused`);
  assert.ok(refused < count / 6, `${refused} of ${count / 3} handlers were refused`);
});
