// What the native handlers in Node do in the database.
// Each service brings an ORM and its responses.
import { dirname, join } from 'node:path';
import { Readable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { inTransaction } from './protocol_handler.mjs';

/**
 * @typedef {object} Orm
 * @property {(table: 'effects' | 'customers', name: string) => Promise<unknown>} insert
 * @property {(statement: string) => Promise<any[]>} query resolves with the rows
 * @property {(work: (inner: Orm) => Promise<unknown>) => Promise<unknown>} transaction
 */

export const RULES = { '/native/own/*': { atomic: false } };
export const PAGE = '<h1>Thanks, Zoë</h1>';
export const csvFile = () => join(dirname(fileURLToPath(import.meta.url)), 'orders.csv');
export const ATTACHMENT = {
  'Content-Type': 'text/csv',
  'Content-Disposition': 'attachment; filename="orders.csv"',
};
export const lines = () =>
  Readable.from(Array.from({ length: 100 }, (_, n) => Buffer.from(`${n}\n`)));

/** The error handler of each service turns these two into a 409. */
export class Refused extends Error {}
export class Declined {}
/** @param {unknown} thrown */
export const isRefusal = (thrown) => thrown instanceof Refused || thrown instanceof Declined;

/**
 * @param {import('pg').Pool | import('pg').PoolClient} database
 * @returns {Orm}
 */
export const withoutOrm = (database) => ({
  insert: (table, name) => database.query(`INSERT INTO conformance.${table} VALUES ($1)`, [name]),
  query: async (statement) => (await database.query(statement)).rows,
  transaction: (inner) => inTransaction(database, 'COMMIT', (client) => inner(withoutOrm(client))),
});

const UNIQUE_VIOLATION = '23505';
const ignore = () => {};

/** @param {Orm} orm */
async function runTransactions(orm) {
  const commit = (name) => orm.transaction((inner) => inner.insert('effects', name));
  const undo = async (inner) => {
    await inner.insert('effects', 'undone');
    throw new Error('undo');
  };
  await orm.transaction(undo).catch(ignore);
  await commit('kept');
  await Promise.all([1, 2, 3].map(() => commit('parallel')));
}

/** @param {Orm} orm */
async function goOnAfterErrors(orm) {
  // At the same time, as GraphQL runs the fields of a query.
  await Promise.allSettled([orm.query('SELECT no_such_column'), orm.insert('effects', 'order')]);
  for (const wrong of ['NO STATEMENT', 'SELECT 1 / 0', 'SELECT 1; NO STATEMENT'])
    await orm.query(wrong).catch(ignore);
  try {
    await orm.insert('customers', 'found');
  } catch (error) {
    if ((error.cause ?? error).code !== UNIQUE_VIOLATION) throw error;
    const [{ name }] = await orm.query('SELECT name FROM conformance.customers');
    await orm.insert('effects', name);
  }
}

/**
 * @param {Orm} orm
 * @param {string} kind the last part of the path
 * @param {{ own: any, statement?: string | null, json: () => any, file: () => unknown }} request
 */
export async function work(orm, kind, { own, statement, json, file }) {
  if (kind === 'transactions') return runTransactions(orm);
  if (kind === 'errors') return goOnAfterErrors(orm);
  let name = 'order';
  if (kind === 'changed') name = (await json()).name += '!';
  if (kind === 'upload') name = String(await file());
  await orm.insert('effects', name);
  if (statement) await orm.query(statement);
  if (kind === 'job') own.onCommit(() => orm.query('SELECT conformance.job()'));
  if (kind === 'refused') throw new Refused();
  if (kind === 'declined') throw new Declined();
}
