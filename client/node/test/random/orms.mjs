// The sessions of interpreter.mjs on each ORM, which gets its pool as index.d.ts says.
// An ORM is loaded when it is used, because make check installs only some of them.
import { createRequire } from 'node:module';
import { connectKnex, connectPrisma, connectSequelize, typeOrmOptions } from 'pg-idempotency';

export async function drizzle(pool) {
  const { drizzle: connect } = await import('drizzle-orm/node-postgres');
  const sessionOf = (db) => ({
    query: async (text) => (await db.execute(text)).rows,
    transaction: (work) => db.transaction((inner) => work(sessionOf(inner))),
  });
  return sessionOf(connect(pool));
}

/** For an ORM without nested transactions. */
function withSavepoints(query, depth = 1) {
  async function transaction(work) {
    await query(`SAVEPOINT s${depth}`);
    try {
      await work(withSavepoints(query, depth + 1));
      await query(`RELEASE s${depth}`);
    } catch (error) {
      await query(`ROLLBACK TO s${depth}`);
      throw error;
    }
  }
  return { query, transaction };
}

export async function kysely(pool) {
  const { Kysely, PostgresDialect, sql } = await import('kysely');
  const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
  const queryOn = (target) => async (text) => (await sql.raw(text).execute(target)).rows;
  return {
    query: queryOn(db),
    transaction: (work) =>
      db.transaction().execute((inner) => work(withSavepoints(queryOn(inner)))),
  };
}

/** For the runs without the package. */
function lendToKnex({ client }, pool) {
  client.acquireConnection = () => pool.connect();
  client.releaseConnection = async (connection) => connection.release();
}

export async function knex(pool, { isBehind } = {}) {
  const { default: connect } = await import('knex');
  const db = connect({ client: 'pg' });
  (isBehind ? connectKnex : lendToKnex)(db, pool);
  const sessionOf = (target) => ({
    query: async (text) => (await target.raw(text)).rows,
    // If BEGIN or SAVEPOINT has failed, Knex rejects at once and still calls its function.
    transaction: (work) =>
      target.transaction(async (inner) => inner.isCompleted() || work(sessionOf(inner))),
  });
  return sessionOf(db);
}

export async function typeorm(pool, { isBehind } = {}) {
  const { DataSource } = await import('typeorm');
  const driver = {
    Pool: function () {
      return pool;
    },
  };
  const options = isBehind ? typeOrmOptions(pool) : { driver };
  const source = await new DataSource({ type: 'postgres', ...options }).initialize();
  const sessionOf = (manager) => ({
    query: (text) => manager.query(text),
    transaction: (work) => manager.transaction((inner) => work(sessionOf(inner))),
  });
  return sessionOf(source.manager);
}

/** For the runs without the package. */
function lendToSequelize(db, pool) {
  db.connectionManager.getConnection = () => pool.connect();
  db.connectionManager.releaseConnection = (connection) => connection.release();
  // After a failed COMMIT or ROLLBACK, Sequelize wants to close the connection.
  db.connectionManager.destroyConnection = (connection) => connection.release(true);
}

export async function sequelize(pool, { isBehind } = {}) {
  const { Sequelize } = await import('sequelize');
  const db = new Sequelize({ dialect: 'postgres', logging: false });
  (isBehind ? connectSequelize : lendToSequelize)(db, pool);
  const sessionOf = (transaction) => ({
    query: async (text) => (await db.query(text, { transaction }))[0],
    transaction: (work) => db.transaction({ transaction }, (inner) => work(sessionOf(inner))),
  });
  return sessionOf(undefined);
}

export async function mikroorm(pool, { isBehind } = {}) {
  const { MikroORM } = await import('@mikro-orm/postgresql');
  const discovery = { warnWhenNoEntities: false };
  const orm = await MikroORM.init({ dbName: 'unused', connect: false, discovery });
  const connection = orm.em.getConnection();
  connection.ensureConnection = async () => {};
  (isBehind ? connectKnex : lendToKnex)(connection.getKnex(), pool);
  const sessionOf = (ctx) => ({
    query: (text) => connection.execute(text, [], 'all', ctx),
    transaction: (work) => connection.transactional((inner) => work(sessionOf(inner)), { ctx }),
  });
  return sessionOf(undefined);
}

export async function prisma(pool, { isBehind } = {}) {
  const { PrismaPg } = await import('@prisma/adapter-pg');
  const { PrismaClient } = createRequire(import.meta.url)('./prisma_client');
  const db = new PrismaClient({ adapter: new PrismaPg(pool) });
  if (isBehind) connectPrisma(db, pool);
  const queryOn = (target) => (text) => target.$queryRawUnsafe(text);
  const limits = { maxWait: 600_000, timeout: 600_000 };
  return {
    query: queryOn(db),
    transaction: (work) => db.$transaction((inner) => work(withSavepoints(queryOn(inner))), limits),
  };
}
