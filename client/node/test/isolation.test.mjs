// A transaction that asks for SERIALIZABLE gets that level, or else its request fails.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import knex from 'knex';
import { Kysely, PostgresDialect, sql } from 'kysely';
import { connectKnex, idempotency } from 'pg-idempotency';
import { exampleOfTypes } from './manual.mjs';
import { newPool, service } from './own_commits.mjs';
import { newKey, principal } from './support.mjs';

const LEVEL = "SELECT current_setting('transaction_isolation') AS level";
const SERIALIZABLE = { isolationLevel: 'serializable' };

/**
 * Each entry connects an ORM, and returns a function that reads the level inside a transaction.
 * @type {Record<string, (pool: import('pg').Pool) => () => Promise<{ rows: any[] }>>}
 */
const ORMS = {
  Drizzle: (pool) => () => drizzle(pool).transaction((tx) => tx.execute(LEVEL), SERIALIZABLE),
  Knex(pool) {
    const db = connectKnex(knex({ client: 'pg' }), pool);
    return () => db.transaction((tx) => tx.raw(LEVEL), SERIALIZABLE);
  },
  Kysely(pool) {
    const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
    const transaction = db.transaction().setIsolationLevel('serializable');
    return () => transaction.execute((tx) => sql.raw(LEVEL).execute(tx));
  },
};

const [KEPT, REFUSED] = [/^serializable$/, /ISOLATION LEVEL/];
const MODES = [
  { options: { atomic: false }, withKey: KEPT, withoutKey: KEPT },
  { options: { atomic: true, ...SERIALIZABLE }, withKey: KEPT, withoutKey: KEPT },
  { options: { atomic: true }, withKey: REFUSED, withoutKey: KEPT },
];

for (const [name, connect] of Object.entries(ORMS)) {
  for (const { options, withKey, withoutKey } of MODES) {
    test(`${name} loses no isolation level with ${JSON.stringify(options)}`, async () => {
      const made = idempotency(newPool(), { principal: () => principal, onEvent() {}, ...options });
      const readLevel = connect(made.pool);
      const POST = made.keyed(async () => {
        const result = await readLevel().catch(() => {}); // catching must not hide a refusal
        return new Response(result?.rows[0].level);
      });
      const send = (/** @type {Record<string, string>} */ headers) =>
        POST(new Request('http://shop.test/', { method: 'POST', headers })).then(
          (response) => response.text(),
          (error) => error.message,
        );
      assert.match(await send({ 'Idempotency-Key': newKey() }), withKey);
      assert.match(await send({}), withoutKey);
    });
  }
}

for (const atomic of [true, false]) {
  test(`atomic: ${atomic}: the documented pool sets the level, with and without a key`, async () => {
    const Pool = function (options) {
      return newPool(options);
    };
    const pool = new Function('pg', `return ${exampleOfTypes('new pg.Pool')}`)({ Pool });
    const db = knex({ client: 'pg' });
    const respondWithLevel = async () => {
      const { rows } = await db.transaction((tx) => tx.raw(LEVEL));
      return new Response(rows[0].level);
    };
    const { request } = service(respondWithLevel, { pool, atomic });
    connectKnex(db, pool);
    for (const response of [await request(), await request({})])
      assert.match(await response.text(), KEPT);
  });
}

const optionFor = (/** @type {string} */ level) => `-c default_transaction_isolation=${level}`;
const STRICT = { options: optionFor('serializable') };
const REPEATABLE = { options: optionFor('repeatable\\ read') };
const STRICT_URL = `postgres:///?${new URLSearchParams(STRICT)}`;

/**
 * @param {unknown} connection the settings of Knex
 * @param {import('pg').PoolConfig} [ofPool]
 */
async function levelOfKnex(connection, ofPool) {
  const { pool } = idempotency(newPool(ofPool), { principal: () => principal, atomic: false });
  const { rows } = await connectKnex(knex({ client: 'pg', connection }), pool).raw(LEVEL);
  return rows[0].level;
}

for (const [name, [connection, ofPool]] of Object.entries({
  options: [STRICT],
  'a URL': [STRICT_URL.replace('///', '//localhost/shop')],
  connectionString: [{ connectionString: STRICT_URL }],
  'a function': [async () => STRICT],
  'a long option': [{ options: '--default-transaction-isolation=SERIALIZABLE -c jit=off' }],
  'options, above the level of the pool': [STRICT, REPEATABLE],
})) {
  test(`connectKnex() refuses to lose a level in ${name}`, () =>
    assert.rejects(levelOfKnex(connection, ofPool), /pg-idempotency.*level serializable/));
}

for (const [name, [connection, ofPool, level]] of Object.entries({
  'the same level': [STRICT, { options: `-c jit=off ${STRICT.options}` }, 'serializable'],
  'that level in its URL': [() => STRICT, { connectionString: STRICT_URL }, 'serializable'],
  'a stricter level': [REPEATABLE, STRICT, 'serializable'],
  'the default level': [{ options: optionFor('read\\ committed') }, {}, 'read committed'],
  'other options': [{ options: '-c jit=off' }, {}, 'read committed'],
})) {
  test(`connectKnex() accepts a pool with ${name}`, async () =>
    assert.equal(await levelOfKnex(connection, ofPool), level));
}

test('the option that the refusal names gives the pool its level', async () => {
  const { message } = await levelOfKnex(REPEATABLE).catch((error) => error);
  const options = JSON.parse(message.match(/Add (".*?")/)[1]);
  assert.equal(await levelOfKnex(REPEATABLE, { options }), 'repeatable read');
});
