'use strict';
// Connects the ORMs that do not simply accept a pg.Pool. Each function makes an ORM use the
// package's pool, and preserves the ORM's own setup of connections.
const { promisify } = require('node:util');
const { surviveLoss } = require('../postgres/driver.js');
const { member } = require('../transaction/link.js');
const { isUnclaimed, originalOf, poolsOfConnectedPrisma } = require('../transaction/pool.js');
const { requireSettings } = require('./orm_settings.js');

/** @typedef {import('pg').Pool} Pool */
/** @typedef {import('pg').PoolClient} Client */
/** @typedef {import('pg').CustomTypesConfig} Types */

const KNEX_TIMEOUT_DEFAULT = 60_000;

/**
 * Calls prepare() once for each connection, before the pool hands it out. That is before a
 * request's transaction begins, whose rollback would undo settings such as the time zone.
 * @param {Pool} pool that idempotency() has returned
 * @param {(client: Client) => Promise<void>} prepare
 */
function prepareConnections(pool, prepare) {
  const original = originalOf(pool);
  /** @type {() => Promise<Client>} */
  const take = original.connect.bind(original);
  const prepared = new WeakSet();
  const takePrepared = async () => {
    const client = await take();
    if (prepared.has(client)) return client;
    surviveLoss(client); // as Knex and Sequelize do for the connections that they open
    await prepare(client).catch((error) => {
      client.release(true);
      throw error;
    });
    prepared.add(client);
    return client;
  };
  /** @param {(error: unknown, client?: unknown, release?: unknown) => void} [done] */
  const connect = (done) =>
    done
      ? void takePrepared().then((client) => done(undefined, client, client.release), done)
      : takePrepared();
  Object.assign(original, { connect });
}

/**
 * Gives the pool the ORM's time limit for getting a connection. By default a pg.Pool waits for
 * ever, so transactions that fill the pool and each want another connection would freeze the
 * process.
 * @param {Pool} pool
 * @param {number | undefined} timeout of the ORM. It is ignored if the pool has its own limit.
 */
function keepTimeout(pool, timeout) {
  if (timeout) originalOf(pool).options.connectionTimeoutMillis ??= timeout;
}

/**
 * How long Knex waits for a connection. Knex has two options for this limit, and takes the lower.
 * @param {any} config
 */
function timeoutOfKnex({ acquireConnectionTimeout, pool }) {
  const given = [acquireConnectionTimeout, pool?.acquireTimeoutMillis].filter(Boolean);
  return given.length > 0 ? Math.min(...given) : KNEX_TIMEOUT_DEFAULT;
}

/**
 * @param {any} query a text, an object with a text, or a cursor
 * @param {Types} types
 */
function queryWithTypes(query, types) {
  if (typeof query === 'string') return { text: query, types };
  if (typeof query?.submit !== 'function') return { types, ...query };
  // Set the type parsers on the cursor's result. pg.Client gives a cursor its parsers the same way.
  const result = query.cursor?._result ?? query._result;
  if (result) result._types ??= types;
  return query;
}

/**
 * Wraps a client so that its queries use the given type parsers. Other users of the pool keep their
 * own parsers.
 * @param {Client} client
 * @param {Types | undefined} types
 */
function withTypes(client, types) {
  if (!types) return client;
  /** @type {(first: unknown, ...rest: unknown[]) => unknown} */
  const query = (first, ...rest) => member(client, 'query')(queryWithTypes(first, types), ...rest);
  return new Proxy(client, {
    get: (target, name) => (name === 'query' ? query : member(target, name)),
  });
}

/**
 * @param {any} db
 * @param {Pool} pool
 */
function connectKnex(db, pool) {
  const client = db?.client;
  if (client?.driverName !== 'pg')
    throw new TypeError('pg-idempotency: connectKnex() needs Knex with the client pg.');
  const { options } = originalOf(pool);
  requireSettings(options, client.connectionSettings);
  keepTimeout(pool, timeoutOfKnex(client.config));
  const afterCreate = client.config.pool?.afterCreate;
  // Knex calls a function that gives its settings only when it connects, so we wait until then too.
  const { connection: settings } = client.config;
  let uncheckedSettings = typeof settings === 'function' ? settings : undefined;
  prepareConnections(pool, async (connection) => {
    if (uncheckedSettings) requireSettings(options, await uncheckedSettings());
    uncheckedSettings = undefined;
    client.version ??= await client.checkVersion(connection);
    await client.setSchemaSearchPath(connection);
    if (afterCreate) await promisify(afterCreate)(connection);
  });
  client.acquireConnection = async () =>
    withTypes(await pool.connect(), client.connectionSettings?.types);
  // Knex sets __knex__disposed if a query has timed out, and that connection has to be discarded.
  client.releaseConnection = async (/** @type {any} */ connection) =>
    connection.release(Boolean(connection.__knex__disposed));
  return db;
}

/**
 * Sets up a connection of the pg.Pool as Sequelize sets up its own connections: string escaping,
 * time zone, type OIDs and the afterConnect hook.
 * @param {any} db
 * @param {Client} client
 */
async function prepareForSequelize(db, client) {
  const { options, config, connectionManager: manager } = db;
  // Sequelize's escaping of strings relies on this setting.
  await client.query('SET standard_conforming_strings = on');
  if (!config.keepDefaultTimezone) {
    const zone = client.escapeLiteral(options.timezone);
    // An offset needs INTERVAL, because PostgreSQL reads the zone name '+02:00' as west of
    // Greenwich.
    const isOffset = /^[+-]?\d/.test(options.timezone);
    await client.query(`SET TIME ZONE ${isOffset ? `INTERVAL ${zone} HOUR TO MINUTE` : zone}`);
  }
  if (!options.databaseVersion) {
    const { rows } = await client.query('SHOW server_version');
    options.databaseVersion = `${parseInt(rows[0].server_version)}.0.0`;
  }
  if (Object.keys(manager.nameOidMap).length === 0) await manager._refreshDynamicOIDs(client);
  await db.runHooks('afterConnect', client, config);
}

/**
 * @param {any} db
 * @param {Pool} pool
 */
function connectSequelize(db, pool) {
  const manager = db?.connectionManager;
  if (typeof manager?._refreshDynamicOIDs !== 'function')
    throw new TypeError(
      'pg-idempotency: connectSequelize() needs Sequelize 6 with the dialect postgres.',
    );
  requireSettings(originalOf(pool).options, manager.config.dialectOptions);
  keepTimeout(pool, manager.config.pool.acquire);
  prepareConnections(pool, (client) => prepareForSequelize(db, client));
  const types = { getTypeParser: manager.getTypeParser.bind(manager) };
  manager.getConnection = async () => withTypes(await pool.connect(), types);
  manager.releaseConnection = (/** @type {Client} */ client) => client.release();
  // After a failed COMMIT or ROLLBACK, Sequelize closes the connection.
  manager.destroyConnection = async (/** @type {Client} */ client) => client.release(true);
  return db;
}

/**
 * Returns TypeORM's option "driver": a substitute for the module pg, whose Pool constructor returns
 * the given pool.
 * @param {Pool} pool
 */
function typeOrmOptions(pool) {
  originalOf(pool);
  // The pool belongs to the application, and may serve another DataSource after this one.
  const end = (/** @type {() => void} */ done) => done();
  const sharedPool = new Proxy(pool, {
    get: (target, name) => (name === 'end' ? end : Reflect.get(target, name)),
  });
  /** @param {import('pg').PoolConfig} [config] */
  function Pool(config) {
    requireSettings(originalOf(pool).options, config);
    keepTimeout(pool, config?.connectionTimeoutMillis);
    return sharedPool;
  }
  return { driver: { Pool, defaults: require('pg').defaults } };
}

/**
 * Returns options that make MikroORM use the given pool. MikroORM always creates its own pg.Pool,
 * so we replace that pool's connect() with one that borrows from the given pool. The borrowed
 * connections use MikroORM's type parsers, so that MikroORM gets values in the form it expects.
 * @param {Pool} pool
 * @param {any} [options] of the application
 */
function mikroOrmOptions(pool, options = {}) {
  const { driverOptions, schemaGenerator } = options;
  const original = originalOf(pool);
  const onPoolCreated = (/** @type {Pool} */ own) => {
    requireSettings(original.options, own.options);
    keepTimeout(pool, own.options.connectionTimeoutMillis);
    const connect = async () => withTypes(await pool.connect(), own.options.types);
    Object.assign(own, { connect });
    return driverOptions?.onPoolCreated?.(own);
  };
  // MikroORM's schema tools drop each table that has no entity, in all schemas, including ours.
  const ignoreSchema = [...(schemaGenerator?.ignoreSchema ?? []), 'idempotency'];
  return {
    ...options,
    driverOptions: { ...driverOptions, onPoolCreated },
    schemaGenerator: { ...schemaGenerator, ignoreSchema },
  };
}

/**
 * Turns off Prisma 7's batching of reads outside of its own transactions. Prisma would merge the
 * reads that several requests make in one tick, and run them all in the first request's
 * transaction. It has no option to prevent that.
 * @param {any} db
 * @param {Pool} pool
 */
function connectPrisma(db, pool) {
  const loader = db?._requestHandler?.dataloader?.options;
  if (typeof loader?.batchBy !== 'function') {
    throw new TypeError(
      'pg-idempotency: connectPrisma() needs a PrismaClient of version 7. Prisma 8 needs no such ' +
        'call, only the pool: postgres({ contract, pg: pool }).',
    );
  }
  // originalOf() throws for a pool that has not been passed to protect() or idempotency(). We
  // record such a pool as it is, because the application may call protect() later.
  poolsOfConnectedPrisma.add(isUnclaimed(pool) ? pool : originalOf(pool));
  const { batchBy } = loader;
  loader.batchBy = (/** @type {any} */ query) => (query.transaction ? batchBy(query) : undefined);
  return db;
}

module.exports = { connectKnex, connectPrisma, connectSequelize, mikroOrmOptions, typeOrmOptions };
