'use strict';
// Builds the pool that handlers and ORMs use, which routes queries into the transaction of their
// request. It also takes the connections for those transactions from the real pool.
const { surviveLossInHandover } = require('../postgres/driver.js');
const { current, isInside } = require('./transaction.js');
const { CheckStatements } = require('./deferred.js');
const { member, queryFunction } = require('./link.js');
const { Queue } = require('../base/waiting.js');

/** @typedef {import('pg').Pool} Pool */
/** @typedef {import('./transaction.js').Transaction} Transaction */
/**
 * Each transaction needs this.
 * @typedef {object} Database
 * @property {Pool} pool
 * @property {() => Promise<import('./connection.js').Loan>} take
 * @property {string} begin
 * @property {CheckStatements} checkStatements
 */

const TOO_MANY_CONNECTIONS = '53300';
// A stack trace takes time, so only the first queries are examined.
const PRISMA_CHECKS = 100;

/** @type {WeakMap<Pool, Pool>} */
const originals = new WeakMap();
/** @type {WeakSet<Pool>} An ORM that used one of these would write outside of the transaction. */
const poolsBehindProxy = new WeakSet();

/** @type {WeakSet<Pool>} */
const poolsOfConnectedPrisma = new WeakSet();

/**
 * Lends connections, but leaves one of the pool to others, such as an error handler that writes a
 * log. Otherwise they could wait for a connection that their own request holds.
 * @param {Pool} pool
 * @returns {Database['take']}
 */
function lenderOf(pool) {
  const queue = new Queue(Math.max(1, (pool.options.max ?? 10) - 1));
  return async () => {
    if (!(await queue.enter(pool.options.connectionTimeoutMillis || Infinity))) {
      const error = new Error(
        'pg-idempotency: no connection became free within connectionTimeoutMillis. ' +
          'With the rule atomic: false, a request holds no connection while its handler runs.',
      );
      throw Object.assign(error, { code: TOO_MANY_CONNECTIONS });
    }
    const client = await pool.connect().catch((error) => {
      queue.leave();
      throw error;
    });
    const release = (/** @type {boolean} */ discards) => {
      client.release(discards);
      queue.leave();
    };
    return { client, release };
  };
}

/**
 * @param {Pool} pool
 * @param {string | undefined} isolationLevel
 * @returns {Database}
 */
function databaseOf(pool, isolationLevel) {
  const begin = isolationLevel ? `BEGIN ISOLATION LEVEL ${isolationLevel}` : 'BEGIN';
  return { pool, take: lenderOf(pool), begin, checkStatements: new CheckStatements() };
}

/**
 * Whether it is a pool of node-postgres, or one that works like it.
 * @param {any} pool
 */
const isPool = (pool) =>
  typeof pool?.connect === 'function' && typeof pool.on === 'function' && Boolean(pool.options);

/**
 * Throws unless it is a pool.
 * @param {any} pool
 */
function checkPool(pool) {
  if (isPool(pool)) return;
  const isPostgresJs = typeof pool === 'function' && typeof pool.unsafe === 'function';
  const given = isPostgresJs ? 'postgres.js' : (pool?.constructor?.name ?? pool);
  throw new TypeError(
    `pg-idempotency: idempotency() needs a pool of the package pg, but got ${given}. ` +
      'Pass new pg.Pool(), and write through the pool that it returns.',
  );
}

/** @param {Pool} pool */
function warnOfDirectUse(pool) {
  const warn = () => {
    if (!isInside()) return;
    pool.off('acquire', warn);
    process.emitWarning(
      'A handler uses the original pool, so that work is outside of the transaction of its ' +
        'request. Use the pool that idempotency() returns.',
    );
  };
  pool.on('acquire', warn);
}

/**
 * Returns a function that warns if Prisma calls it.
 * @param {Pool} pool
 */
function prismaDetector(pool) {
  let checksLeft = PRISMA_CHECKS;
  return () => {
    if (checksLeft === 0 || poolsOfConnectedPrisma.has(pool)) return;
    checksLeft--;
    if (!new Error().stack?.includes('@prisma/adapter-pg')) return;
    checksLeft = 0;
    process.emitWarning(
      'Prisma can run reads of several requests in the transaction of one of them. ' +
        'Call connectPrisma(prisma, pool) with the pool of its adapter.',
    );
  };
}

/**
 * @param {Pool} pool
 * @param {Transaction} transaction
 */
function queryIn(pool, transaction) {
  const discard = (/** @type {unknown} */ error) => {
    transaction.onDiscard();
    throw error;
  };
  return queryFunction(async (query) => {
    if (!transaction.isLeft) return transaction.query(pool, query).catch(discard);
    await transaction.outcome();
    return member(pool, 'query')(...query);
  });
}

/**
 * @param {Pool} pool
 * @param {Transaction} transaction
 */
function connectIn(pool, transaction) {
  const connect = async () => {
    if (!transaction.isLeft) return transaction.connect(pool);
    await transaction.outcome();
    return pool.connect();
  };
  /** @param {(error: unknown, client?: unknown, release?: unknown) => void} [done] */
  return (done) =>
    done ? connect().then((client) => done(undefined, client, client.release), done) : connect();
}

/**
 * The pool for handlers and ORMs. In a request it has one connection: that of the request.
 * @param {Pool} pool
 * @returns {Pool}
 */
function ambient(pool) {
  // The loss of an idle connection is an event of the pool. Without a listener it ends the process.
  pool.on('error', () => {});
  surviveLossInHandover(pool);
  warnOfDirectUse(pool);
  const warnOfPrisma = prismaDetector(pool);
  const proxy = new Proxy(pool, {
    get(target, name) {
      const transaction = current.getStore();
      if (!transaction || transaction.queries === 'pool') return member(target, name);
      if (name === 'connect') return connectIn(target, transaction);
      if (name !== 'query') return member(target, name);
      if (transaction.queries === 'run') warnOfPrisma();
      return queryIn(target, transaction);
    },
  });
  originals.set(proxy, pool);
  poolsBehindProxy.add(pool);
  return proxy;
}

/**
 * The pool behind one that ambient() has made. Throws for any other.
 * @param {Pool} pool
 */
function originalOf(pool) {
  const original = originals.get(pool);
  if (original) return original;
  throw new TypeError(
    'pg-idempotency: call protect(pool) first, ' +
      'or give your ORM the pool that idempotency() returns.',
  );
}

/**
 * Whether it is a pool that neither protect() nor idempotency() has got so far.
 * @param {Pool} pool
 */
const isUnclaimed = (pool) => isPool(pool) && !originals.has(pool) && !poolsBehindProxy.has(pool);

module.exports = {
  ambient,
  checkPool,
  databaseOf,
  isPool,
  isUnclaimed,
  originalOf,
  originals,
  poolsOfConnectedPrisma,
};
