// connectSequelize().
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import pg from 'pg';
import { connectSequelize, idempotency } from 'pg-idempotency';
import { DataTypes, Sequelize } from 'sequelize';
import { newKey, principal } from '../support.mjs';

const toClose = [];
after(() => Promise.all(toClose.map((close) => close())));

const columns = {
  roles: DataTypes.ARRAY(DataTypes.ENUM('admin', 'shop_admin')),
  ages: DataTypes.RANGE(DataTypes.INTEGER),
  born: DataTypes.DATEONLY,
};
const values = { roles: ['shop_admin'], ages: [1, 5], born: '2000-01-02' };

function make(options, { isConnected = true, ofPool = {} } = {}) {
  const original = new pg.Pool({ max: 2, ...ofPool });
  const { pool, keyed } = idempotency(original, { atomic: true, principal: () => principal });
  const { PGHOST: host, PGDATABASE: database } = process.env;
  const db = new Sequelize({ dialect: 'postgres', host, database, logging: false, ...options });
  if (isConnected) connectSequelize(db, pool);
  toClose.push(
    () => db.close(),
    () => original.end(),
  );
  const send = (handler) =>
    keyed(handler)(
      new Request('http://shop.test/', {
        method: 'POST',
        headers: { 'Idempotency-Key': newKey() },
      }),
    );
  return { db, pool, send, Member: db.define('member', columns, { timestamps: false }) };
}

const migrating = make();
await migrating.Member.sync();
const { id } = await migrating.Member.create(values);
const expected = (await make({}, { isConnected: false }).Member.findByPk(id)).toJSON();

test('a model reads the same values as without the package', async () => {
  assert.deepEqual(expected.roles, ['shop_admin']);
  for (const { Member } of [make(), migrating])
    assert.deepEqual((await Member.findByPk(id)).toJSON(), expected);
});

test('it does so too if its first query is in a request', async () => {
  const { send, Member } = make();
  const response = await send(async () => Response.json(await Member.findByPk(id)));
  assert.deepEqual(await response.json(), expected);
});

test('queries on the pool keep the types of pg', async () => {
  const { db, pool } = make();
  await db.authenticate();
  assert.ok((await pool.query('SELECT born FROM members')).rows[0].born instanceof Date);
});

test('Sequelize writes in the transaction of the request', async () => {
  const { db, send, Member } = make();
  for (const [status, count] of [
    [201, 2],
    [422, 0],
  ]) {
    const before = await Member.count();
    await send(async () => {
      await Member.create(values);
      await db.transaction((transaction) => Member.create(values, { transaction }));
      return new Response(null, { status });
    });
    assert.equal((await Member.count()) - before, count);
  }
});

test('a handler runs once, because a model that it has saved would find nothing to save', async () => {
  const { db, send, Member } = make();
  const member = await Member.findByPk(id);
  let runs = 0;
  const response = await send(async () => {
    await member.update({ born: '1999-12-31' });
    if (++runs === 1) await db.query('DO $$ BEGIN RAISE serialization_failure; END $$');
    return new Response();
  });
  assert.deepEqual([response.status, (await Member.findByPk(id)).born], [503, values.born]);
});

test('the time zone and the hook afterConnect apply', async () => {
  const text =
    "SELECT '2000-01-01 00:00Z'::timestamptz::text AS time, " +
    "current_setting('application_name') AS name";
  const afterConnect = (connection) => connection.query("SET application_name = 'shop'");
  for (const [timezone, time] of [
    ['+02:00', '2000-01-01 02:00:00+02'],
    ['Asia/Tokyo', '2000-01-01 09:00:00+09'],
  ]) {
    const { db } = make({ timezone, hooks: { afterConnect } });
    assert.deepEqual(await db.query(text, { plain: true }), { time, name: 'shop' });
  }
});

test('the pool gets the timeout of Sequelize', () => {
  for (const [options, expected] of [
    [{}, 60_000],
    [{ pool: { acquire: 7000 } }, 7000],
  ])
    assert.equal(make(options).pool.options.connectionTimeoutMillis, expected);
});

test('connectSequelize() refuses anything but Sequelize on PostgreSQL', () => {
  assert.throws(
    () => connectSequelize({}, make().pool),
    /needs Sequelize 6 with the dialect postgres/,
  );
});

test('Sequelize is refused if it would lose its TLS', () => {
  assert.throws(() => make({ dialectOptions: { ssl: { require: true } } }), /pg-idempotency.*TLS/);
});

test('Sequelize keeps the isolation level of its settings, or is refused', async () => {
  const dialectOptions = { options: '-c default_transaction_isolation=serializable' };
  assert.throws(() => make({ dialectOptions }), /pg-idempotency.*level serializable/);
  const { db } = make({ dialectOptions }, { ofPool: dialectOptions });
  const row = await db.query('SHOW transaction_isolation', { plain: true });
  assert.equal(row.transaction_isolation, 'serializable');
});
