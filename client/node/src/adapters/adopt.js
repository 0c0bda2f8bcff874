'use strict';
// Hooks protect() into the application's own pg.Pool or Knex instance. The pool keeps its address,
// size, type parsers and hooks, and the application goes on using it.
const { promisify } = require('node:util');
const { warn } = require('../base/log.js');
const { watchPool } = require('../own_commits/watch.js');
const { surviveLossInHandover } = require('../postgres/driver.js');
const { current, isInside } = require('../transaction/transaction.js');
const { ambient, isPool, originals, poolsOfConnectedPrisma } = require('../transaction/pool.js');

/** @typedef {import('../own_commits/short_transactions.js').Pool} Pool */

const SIZE_DEFAULT = 10;
const OTHER_POOL =
  'has a pool that a handler uses outside its transaction, so a retry can repeat this work. ' +
  'Give the route the rule atomic: false.';

/**
 * The result of adopt() for each pool or Knex client. A development server can call protect() at
 * each reload, and a pool must be adopted only once.
 * @type {WeakMap<object, Pool>}
 */
const adopted = new WeakMap();

/**
 * Builds a stand-in for a pg.Pool from the given members. Its on() does nothing, because the
 * application's listeners stay on the real pool.
 * @param {object} members
 * @param {() => boolean} hasEnded
 * @returns {Pool}
 */
function poolWith(members, hasEnded) {
  /** @type {any} */
  const pool = {
    ...members,
    on: () => pool,
    get ending() {
      return hasEnded();
    },
  };
  return pool;
}

/**
 * Returns a function that says where a query goes: into the transaction of its request, or to the
 * pool itself.
 * @param {Pool} original
 */
function chooserFor(original) {
  const inRequest = ambient(original);
  return () => {
    if (current.getStore()?.pool === original) return inRequest;
    if (isInside()) warn('protect()', OTHER_POOL);
    return original;
  };
}

/** @param {any} own */
function adoptPool(own) {
  watchPool(own);
  surviveLossInHandover(own);
  const { options, Client } = own;
  const [connect, query, emit] = ['connect', 'query', 'emit'].map((name) => own[name]?.bind(own));
  const members = { options, Client, connect, query, emit };
  const original = poolWith(members, () => own.ending);
  /** @type {() => any} */
  const choose = chooserFor(original);
  for (const name of ['connect', 'query']) {
    own[name] = (/** @type {unknown[]} */ ...args) => choose()[name](...args);
  }
  // This lets connectSequelize() and the other functions of orms.js accept `own`, the pool that the
  // application has passed to protect().
  originals.set(own, original);
  if (poolsOfConnectedPrisma.has(own)) poolsOfConnectedPrisma.add(original);
  return original;
}

/** @param {any} client of Knex */
function adoptKnex(client) {
  const acquire = client.acquireConnection.bind(client);
  const giveBack = client.releaseConnection.bind(client);

  async function connect() {
    const connection = await acquire();
    // The connection already has a release() if Knex borrows its connections from a pg.Pool.
    const { release } = connection;
    connection.release = (/** @type {unknown} */ discards) => {
      connection.release = release;
      if (discards) connection.__knex__disposed ||= 'discarded';
      return giveBack(connection);
    };
    return connection;
  }

  async function connectOutside() {
    // create() renews credentials that have expired. It does not get afterCreate, because it would
    // leave the connection open if that hook fails.
    const connection = await client.getPoolSettings({}).create();
    const release = () => void client.destroyRawConnection(connection).catch(() => {});
    const afterCreate = client.config.pool?.afterCreate;
    try {
      if (afterCreate) await promisify(afterCreate)(connection);
    } catch (error) {
      release();
      throw error;
    }
    return { client: connection, release };
  }

  const options = {
    max: client.pool?.max ?? SIZE_DEFAULT,
    connectionTimeoutMillis: client.pool?.acquireTimeoutMillis,
    maxLifetimeSeconds: (client.config.pool?.maxConnectionLifetimeMillis ?? 0) / 1000,
  };
  const original = poolWith({ options, connect, connectOutside }, () => !client.pool);
  watchPool(original);
  const choose = chooserFor(original);
  client.acquireConnection = () => choose().connect();
  // Knex sets __knex__disposed if a query has timed out, and that connection has to be discarded. A
  // connection that Knex acquired before protect() was called has no release().
  client.releaseConnection = async (/** @type {any} */ connection) =>
    connection.release
      ? connection.release(Boolean(connection.__knex__disposed))
      : giveBack(connection);
  return original;
}

/**
 * Routes the queries of the application's pool into the transaction of their request. Returns a
 * pool that bypasses this routing, so it lends real connections even inside of a request. Throws
 * unless the argument is a pool of node-postgres, or Knex on that driver.
 * @param {any} own
 */
function adopt(own) {
  const isKnex = own?.client?.driverName === 'pg' && !own.isTransaction;
  if (!isKnex && !isPool(own)) {
    throw new TypeError(
      'pg-idempotency: protect() needs a pool of the package pg, or Knex with the client pg. ' +
        'Pass the one that your handlers write through, which is db.$client in Drizzle. For ' +
        'Sequelize, pass a new pg.Pool, and then call connectSequelize(sequelize, pool). For ' +
        'another driver, pass a new pg.Pool, set atomic to false, and await markEffect() first.',
    );
  }
  const owner = isKnex ? own.client : own;
  const result = adopted.get(owner) ?? (isKnex ? adoptKnex(owner) : adoptPool(owner));
  adopted.set(owner, result);
  return result;
}

module.exports = { adopt };
