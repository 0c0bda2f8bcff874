// @ts-check
'use strict';
// The pool for handlers and ORMs, and the connections for transactions of requests.
const { queryFunction } = require('./link.js');
const { current, member } = require('./transaction.js');

/** @typedef {import('pg').Pool} Pool */

/**
 * Lends connections, but leaves one of the pool to others, such as an error handler that writes a log. Otherwise they could wait for a connection that
 * their own request holds.
 * @param {Pool} pool
 */
function lender(pool) {
  let free = Math.max(1, pool.options.max - 1);
  /** @type {(() => void)[]} */
  const waiting = [];
  const giveBack = () => {
    if (waiting.length) waiting.shift()?.();
    else free++;
  };
  return async () => {
    if (free) free--;
    else await new Promise((resolve) => { waiting.push(() => resolve(undefined)); });
    const client = await pool.connect().catch((error) => {
      giveBack();
      throw error;
    });
    /** @param {boolean} discards */
    const release = (discards) => {
      client.release(discards);
      giveBack();
    };
    return { client, release };
  };
}

/**
 * Throws unless it is a pool of node-postgres, or one that works like it.
 * @param {any} pool
 */
function checkPool(pool) {
  if (typeof pool?.connect === 'function' && typeof pool.on === 'function' && pool.options) return;
  const isPostgresJs = typeof pool === 'function' && typeof pool.unsafe === 'function';
  const given = isPostgresJs ? 'postgres.js' : pool?.constructor?.name ?? pool;
  throw new TypeError(`pg-idempotency: idempotency() needs a pool of the package pg, but got ${given}. Pass new pg.Pool(), and write through the pool that it returns.`);
}

/**
 * The pool for handlers and ORMs. Under idempotent() it has one connection: that of the request.
 * @param {Pool} pool
 * @returns {Pool}
 */
function ambient(pool) {
  // A lost connection is an event. Without a listener it ends the process.
  const ignore = () => {};
  pool.on('error', ignore).on('connect', (client) => client.on('error', ignore));
  const warn = () => {
    if (!current.getStore()?.open) return;
    pool.off('acquire', warn);
    process.emitWarning('A handler uses the original pool, so that work is outside of the transaction of its request. Use the pool that idempotency() returns.');
  };
  pool.on('acquire', warn);
  let checks = 100; // a stack trace takes time
  const warnOfPrisma = () => {
    if (!checks || !checks-- || !new Error().stack?.includes('@prisma/adapter-pg')) return;
    checks = 0;
    process.emitWarning('Prisma can run reads of several requests in the transaction of one of them. Put the queries of a handler into $transaction().');
  };
  return new Proxy(pool, {
    get: (target, name) => {
      const transaction = current.getStore();
      if (!transaction || transaction.isResumed || (name !== 'connect' && name !== 'query')) return member(target, name);
      if (name === 'query') {
        if (transaction.open) warnOfPrisma();
        return queryFunction(async (query) => {
          if (!transaction.left) return transaction.query(target, query);
          await transaction.outcome();
          return member(target, name)(...query);
        });
      }
      /** @param {Function} [done] */
      return (done) => {
        const connection = transaction.left ? transaction.outcome().then(() => target.connect()) : transaction.connection(target);
        return done ? connection.then((/** @type {any} */ one) => done(undefined, one, one.release), done) : connection;
      };
    },
  });
}

module.exports = { ambient, checkPool, lender };
