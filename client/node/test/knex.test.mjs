// connectKnex(). apps/sequelize.test.mjs tests connectSequelize().
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, test } from 'node:test';
import knex from 'knex';
import pg from 'pg';
import { connectKnex, idempotency } from 'pg-idempotency';
import { effects, newKey, principal } from './support.mjs';

const pools = [];
after(() => Promise.all(pools.map((pool) => pool.end())));

function make(config, poolOptions) {
  pools.push(new pg.Pool({ max: 2, ...poolOptions }));
  const { pool, keyed } = idempotency(pools.at(-1), {
    atomic: true,
    principal: () => principal,
    onEvent() {},
  });
  const send = (handler) =>
    keyed(handler)(
      new Request('http://shop.test/', {
        method: 'POST',
        headers: { 'Idempotency-Key': newKey() },
      }),
    );
  return { pool, send, connect: () => connectKnex(knex({ client: 'pg', ...config }), pool) };
}

const show = async (db, name) => (await db.raw(`SHOW ${name}`)).rows[0][name];

test('Knex writes in the transaction of the request', async () => {
  const { send, connect } = make();
  const db = connect();
  for (const [status, count] of [
    [201, 2],
    [422, 0],
  ]) {
    const name = randomUUID();
    await send(async () => {
      await db('effects').insert({ name });
      await db.transaction((inner) => inner('effects').insert({ name }));
      return new Response(null, { status });
    });
    assert.equal(await effects(name), count);
  }
});

test('searchPath holds in a request that rolls back, and after it', async () => {
  const { pool, send, connect } = make({ searchPath: ['shop', 'public'] });
  await pool.query('SELECT 1'); // this connection is older than Knex
  const db = connect();
  const response = await send(
    async () => new Response(await show(db, 'search_path'), { status: 500 }),
  );
  assert.deepEqual(
    [await response.text(), await show(db, 'search_path')],
    ['shop, public', 'shop, public'],
  );
});

test('afterCreate runs once per connection', async () => {
  let calls = 0;
  const afterCreate = (connection, done) =>
    connection.query(`SET application_name = 'call ${++calls}'`, done);
  const db = make({ pool: { afterCreate } }).connect();
  assert.deepEqual(
    [await show(db, 'application_name'), await show(db, 'application_name')],
    ['call 1', 'call 1'],
  );
});

test('a failed afterCreate fails the query, and keeps no connection', async () => {
  const { pool, connect } = make({
    pool: { afterCreate: (connection, done) => done(new Error('planned')) },
  });
  await assert.rejects(connect().raw('SELECT 1'), /planned/);
  assert.equal(pool.totalCount, 0);
});

test('the pool gets the timeout of Knex, unless it has one', () => {
  const cases = [
    [{}, {}, 60_000],
    [{ acquireConnectionTimeout: 90_000 }, {}, 90_000],
    [{ acquireConnectionTimeout: 9000, pool: { acquireTimeoutMillis: 7000 } }, {}, 7000],
    [{ acquireConnectionTimeout: 9000 }, { connectionTimeoutMillis: 20_000 }, 20_000],
    [{}, { connectionTimeoutMillis: 0 }, 0],
  ];
  for (const [config, poolOptions, expected] of cases) {
    const { pool, connect } = make(config, poolOptions);
    connect();
    assert.equal(pool.options.connectionTimeoutMillis, expected);
  }
});

test('a transaction that waits for a second connection of a full pool fails in time', async () => {
  const { pool, connect } = make(
    { acquireConnectionTimeout: 50 },
    { max: 1, idleTimeoutMillis: 0 },
  );
  await pool.query('SELECT 1'); // opening the connection may take longer than that timeout
  const db = connect();
  await assert.rejects(
    db.transaction(() => db.raw('SELECT 1')),
    /timeout/,
  );
  assert.equal((await db.raw('SELECT 1')).rowCount, 1);
});

test('connectKnex() refuses the original pool', () => {
  assert.throws(
    () => connectKnex(knex({ client: 'pg' }), new pg.Pool()),
    /the pool that idempotency\(\) returns/,
  );
});

test('connectKnex() refuses anything but Knex on pg', () => {
  for (const db of [{}, knex({ client: 'mysql' })])
    assert.throws(() => connectKnex(db, make().pool), /needs Knex with the client pg/);
});
