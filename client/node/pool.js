// @ts-check
'use strict';
// The pool for handlers and ORMs, and the connections for transactions of requests.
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
  /**
   * @param {(client: import('pg').PoolClient, release: (isLost: boolean) => void) => void} use
   * @param {(error: unknown) => void} fail
   */
  return async (use, fail) => {
    if (free) free--;
    else await new Promise((resolve) => { waiting.push(() => resolve(undefined)); });
    let client;
    try {
      client = await pool.connect();
      use(client, (isLost) => {
        client.release(isLost);
        giveBack();
      });
    } catch (error) {
      if (!client) giveBack();
      fail(error);
    }
  };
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
      if (!transaction || transaction.left || (name !== 'connect' && name !== 'query')) return member(target, name);
      if (name === 'query') {
        warnOfPrisma();
        return transaction.shared.query;
      }
      /** @param {Function} [done] */
      return (done) => {
        const connection = transaction.connection();
        return done ? connection.then((/** @type {any} */ one) => done(undefined, one, one.release), done) : connection;
      };
    },
  });
}

module.exports = { ambient, lender };
