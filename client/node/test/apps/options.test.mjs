// typeOrmOptions() and mikroOrmOptions(), and the line of index.d.ts for MikroORM 6.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, test } from 'node:test';
import { MikroORM, Utils } from '@mikro-orm/postgresql';
import pg from 'pg';
import {
  connectKnex,
  idempotency,
  install,
  mikroOrmOptions,
  protect,
  typeOrmOptions,
} from 'pg-idempotency';
import { DataSource } from 'typeorm';
import { example } from '../manual.mjs';
import { effects, newKey, principal, sqlRow } from '../support.mjs';

const toClose = [];
after(async () => {
  for (const close of toClose) await close();
});

const { PGHOST: host, PGDATABASE: dbName } = process.env;
const mikroVersion = parseInt(Utils.getORMVersion());
const mikroOptions = { host, dbName, user: 'postgres', discovery: { warnWhenNoEntities: false } };

function sessionOfMikroOrm(orm) {
  const connection = orm.em.getConnection();
  return {
    query: (text) => connection.execute(text),
    inTransaction: (text) =>
      connection.transactional((context) => connection.execute(text, [], 'all', context)),
    close: () => orm.close(),
  };
}

// Without a pool, each ORM makes its own connections.
const orms = {
  async TypeORM(pool, options) {
    const source = new DataSource({
      type: 'postgres',
      host,
      database: dbName,
      ...options,
      ...(pool && typeOrmOptions(pool)),
    });
    await source.initialize();
    return {
      query: (text) => source.query(text),
      inTransaction: (text) => source.transaction((manager) => manager.query(text)),
      close: () => source.isInitialized && source.destroy(),
    };
  },
  async [`MikroORM ${mikroVersion}`](pool, options) {
    const all = { ...mikroOptions, ...options };
    const orm = await MikroORM.init(pool ? mikroOrmOptions(pool, all) : all);
    try {
      if (pool && mikroVersion === 6) connectKnex(orm.em.getConnection().getKnex(), pool);
    } catch (error) {
      await orm.close(); // its own connection would keep the process alive
      throw error;
    }
    return sessionOfMikroOrm(orm);
  },
};

async function make(connect, options, ofPool) {
  const original = new pg.Pool({ max: 2, ...ofPool });
  const { pool, keyed } = idempotency(original, {
    atomic: true,
    principal: () => principal,
    onEvent() {},
  });
  const db = await connect(pool, options);
  toClose.push(db.close, () => original.end());
  const send = (handler) =>
    keyed(handler)(
      new Request('http://shop.test/', {
        method: 'POST',
        headers: { 'Idempotency-Key': newKey() },
      }),
    );
  return { db, pool, send };
}

const VALUES =
  "SELECT date '2000-01-02' AS day, ARRAY[timestamp '2000-01-02 03:04'] AS times, " +
  "interval '1 day' AS span";

const TIMEOUTS = {
  TypeORM: { connectTimeoutMS: 70_000 },
  'MikroORM 6': { pool: { acquireTimeoutMillis: 70_000 } },
  'MikroORM 7': { driverOptions: { connectionTimeoutMillis: 70_000 } },
};

const STRICT = { options: '-c default_transaction_isolation=serializable' };
const STRICT_SETTINGS = {
  TypeORM: { extra: STRICT },
  'MikroORM 6': { driverOptions: { connection: STRICT } },
  'MikroORM 7': { driverOptions: STRICT },
};

for (const [name, connect] of Object.entries(orms)) {
  test(`${name} keeps the isolation level of its settings, or is refused`, async () => {
    const readLevel = async (ofPool) => {
      const { db } = await make(connect, STRICT_SETTINGS[name], ofPool);
      return (await db.query('SHOW transaction_isolation'))[0].transaction_isolation;
    };
    await assert.rejects(readLevel(), /pg-idempotency.*level serializable/);
    assert.equal(await readLevel(STRICT), 'serializable');
  });

  test(`the pool gets the timeout of ${name}`, async () => {
    const { db, pool } = await make(connect, TIMEOUTS[name]);
    await db.query('SELECT 1');
    assert.equal(pool.options.connectionTimeoutMillis, 70_000);
  });

  test(`${name} writes in the transaction of the request`, async () => {
    const { db, send } = await make(connect);
    for (const [status, count] of [
      [201, 2],
      [422, 0],
    ]) {
      const effect = randomUUID();
      await send(async () => {
        await db.query(`INSERT INTO effects VALUES ('${effect}')`);
        await db.inTransaction(`INSERT INTO effects VALUES ('${effect}')`);
        return new Response(null, { status });
      });
      assert.equal(await effects(effect), count);
    }
  });

  test(`${name} reads the same values as without the package`, async () => {
    const plain = await connect();
    toClose.push(plain.close);
    const expected = await plain.query(VALUES);
    const { db, pool, send } = await make(connect);
    let inside;
    await send(async () => {
      inside = await db.query(VALUES);
      return new Response();
    });
    assert.deepEqual([inside, await db.query(VALUES)], [expected, expected]);
    assert.ok((await pool.query(VALUES)).rows[0].day instanceof Date);
  });

  test(`${name} leaves the pool open when it closes`, async () => {
    const { db, pool } = await make(connect);
    await db.query('SELECT 1');
    await db.close();
    assert.equal((await pool.query('SELECT 1')).rowCount, 1);
  });
}

test('with MikroORM a handler runs once, because its entities remember what they have saved', async () => {
  const { db, send } = await make(orms[`MikroORM ${mikroVersion}`]);
  let runs = 0;
  const response = await send(async () => {
    if (++runs === 1) await db.query('DO $$ BEGIN RAISE serialization_failure; END $$');
    return new Response();
  });
  assert.deepEqual([response.status, runs], [503, 1]);
});

test('the schema tools of MikroORM drop other tables, but not ours', async () => {
  const database = `mikro_${randomUUID().slice(0, 8)}`;
  await sqlRow(`CREATE DATABASE ${database}`);
  const original = new pg.Pool({ database });
  const { pool } = idempotency(original, { atomic: true, principal: () => principal });
  await install(pool);
  await pool.query('CREATE TABLE stray (); CREATE SCHEMA reports; CREATE TABLE reports.kept ()');
  const orm = await MikroORM.init(
    mikroOrmOptions(pool, {
      ...mikroOptions,
      dbName: database,
      schemaGenerator: { ignoreSchema: ['reports'] },
    }),
  );
  toClose.push(
    () => orm.close(),
    () => original.end(),
  );
  assert.match(
    (await orm.schema.getUpdateSchemaSQL({ wrap: false })).trim(),
    /^drop table if exists "stray" cascade;$/,
  );
});

test('the option parseInt8 of TypeORM applies', async (t) => {
  t.after(() => (pg.defaults.parseInt8 = false));
  const { db } = await make(orms.TypeORM, { parseInt8: true });
  assert.deepEqual(await db.query('SELECT 7::bigint AS count'), [{ count: 7 }]);
});

test('both functions refuse the original pool', () => {
  for (const optionsFor of [typeOrmOptions, mikroOrmOptions])
    assert.throws(() => optionsFor(new pg.Pool()), /the pool that idempotency\(\) returns/);
});

for (const atomic of [true, false]) {
  test(`protect() takes the pool that TypeORM has made (atomic: ${atomic})`, async () => {
    const dataSource = await new DataSource({
      type: 'postgres',
      host,
      database: dbName,
    }).initialize();
    toClose.push(() => dataSource.destroy());
    const pool = new Function('dataSource', `return ${example('node-typeorm-pool')}`)(dataSource);
    const { keyed } = protect(pool, { principal: () => principal, atomic });
    const [name, headers] = [randomUUID(), { 'Idempotency-Key': newKey() }];
    const POST = keyed(async () => {
      await dataSource.transaction((manager) =>
        manager.query('INSERT INTO effects VALUES ($1)', [name]),
      );
      return new Response(null, { status: 500 });
    });
    const send = async () =>
      (await POST(new Request('http://shop.test/', { method: 'POST', headers }))).status;
    assert.deepEqual(
      [await send(), await send(), await effects(name)],
      atomic ? [500, 500, 0] : [500, 409, 1],
    );
  });
}
