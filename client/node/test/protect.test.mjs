// protect() on a pool or a Knex that the application has made.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import express from 'express';
import knex from 'knex';
import { current, protect } from 'pg-idempotency';
import { listen } from './entries.mjs';
import { marks, newPool, service, signal } from './own_commits.mjs';
import { inTransaction } from './rows.mjs';
import { effects, insert, newKey, principal } from './support.mjs';

const warnings = [];
process.removeAllListeners('warning').on('warning', ({ message }) => warnings.push(message));
const warningsLike = async (pattern) => {
  await new Promise(setImmediate);
  return warnings.filter((one) => pattern.test(one)).length;
};
const withNewKey = () => ({ 'Idempotency-Key': newKey() });

function newKnex(pool) {
  const db = knex({ client: 'pg', connection: {}, pool: { min: 0, ...pool } });
  after(() => db.destroy());
  return db;
}

/** Each returns what protect() gets, and a function that writes twice. */
const APPLICATIONS = {
  'a pool'() {
    const pool = newPool();
    return [
      pool,
      (name) => insert(pool, name).then(() => inTransaction(pool, (one) => insert(one, name))),
    ];
  },
  Drizzle() {
    const pool = newPool();
    const db = drizzle(pool);
    const write = (name) => `INSERT INTO effects VALUES ('${name}')`;
    return [
      pool,
      (name) =>
        db.transaction((one) => one.execute(write(name))).then(() => db.execute(write(name))),
    ];
  },
  Knex() {
    const db = newKnex();
    return [
      db,
      (name) =>
        db
          .transaction((one) => one('effects').insert({ name }))
          .then(() => db('effects').insert({ name })),
    ];
  },
};

for (const [application, open] of Object.entries(APPLICATIONS)) {
  for (const atomic of [true, false]) {
    test(`one line protects ${application} with atomic: ${atomic}`, async () => {
      const [own, write] = open();
      await write('before protect()');
      const app = express().use(
        protect(own, { principal: () => principal, atomic }),
        express.json(),
      );
      app.post('/', (req, res) =>
        write(req.body.name).then(() => res.status(req.body.status).json({})),
      );
      const request = await listen(app);
      const twice = async (status, key) => {
        const name = randomUUID();
        const init = {
          method: 'POST',
          headers: { 'Content-Type': 'application/json', ...key },
          body: JSON.stringify({ name, status }),
        };
        return [
          (await request(init, '/')).status,
          (await request(init, '/')).status,
          await effects(name),
        ];
      };
      assert.deepEqual(await twice(201, withNewKey()), [201, 201, 2]);
      assert.deepEqual(await twice(500, withNewKey()), atomic ? [500, 500, 0] : [500, 409, 2]);
      assert.deepEqual(await twice(500), [500, 500, 4]);
    });
  }
}

test('Knex gets a connection for the mark even if its pool is full', async () => {
  const db = newKnex({ max: 1 });
  assert.ok(await marks(({ markEffect }) => db.transaction(() => markEffect()), { pools: db }));
});

test('a connection that Knex has lent before protect() goes back to its pool', async () => {
  const db = newKnex({ max: 1 });
  const open = await db.transaction();
  protect(db, { principal: () => principal });
  await open.commit();
  assert.equal((await db.raw('SELECT 1')).rowCount, 1);
});

test('without a key, nobody is asked, no statement is added, and nothing is logged', async () => {
  const refuse = () => assert.fail('it was called');
  warnings.length = 0;
  for (const options of [{ atomic: true }, { atomic: false }]) {
    const pool = newPool();
    const tags = [];
    pool.on('connect', ({ connection }) =>
      connection.on('commandComplete', ({ text }) => tags.push(text)),
    );
    const { send } = service(({ write }) => write(), {
      pool,
      principal: refuse,
      action: refuse,
      ...options,
    });
    assert.deepEqual([await send({}), tags], ['201', ['INSERT 0 1']]);
  }
  assert.equal(await warningsLike(/./), 0);
});

test('a route with own commits can require a key', async () => {
  assert.equal(await service(() => 201, { keyRequired: true }).send({}), '400 validation_failed');
});

test('protect() says what is wrong with its arguments', () => {
  const options = { principal: () => principal };
  assert.throws(() => protect({}, options), /needs a pool of the package pg, or Knex/);
  assert.throws(() => protect(newPool(), {}), /needs the option principal/);
  assert.throws(
    () => protect(newPool(), { ...options, atomic: 'no' }),
    /atomic has to be true or false/,
  );
  assert.throws(
    () => protect([newPool(), newPool()], { ...options, atomic: true }),
    /cannot span several pools/,
  );
});

test('one transaction leaves another protected pool alone, and warns', async () => {
  const other = newPool();
  protect(other, { principal: () => principal });
  const { send, rows } = service(({ write }) => write(other).then(() => 500), { atomic: true });
  assert.deepEqual(
    [await send(), await rows(), await warningsLike(/uses outside its transaction/)],
    ['500', 1, 1],
  );
});

test('the subscriber of an event finds the row', async () => {
  const found = [];
  for (const atomic of [false, true]) {
    const announced = signal();
    const announce = (name) => announced.resolve(effects(name));
    // In one transaction, an event bus without the request has to wait for the commit.
    const emit = atomic ? (name) => current().onCommit(() => announce(name)) : announce;
    await service(({ write, name }) => write().then(() => emit(name)), { atomic }).send();
    found.push(await announced);
  }
  assert.deepEqual([found, current()], [[1, 1], undefined]);
});

test('an inner transaction waits for the timer only in one transaction, and the log says so', async () => {
  const nested = ({ pool, write }) =>
    inTransaction(pool, (outer) => write(outer).then(() => inTransaction(pool, write)));
  for (const atomic of [false, true]) {
    const { send, rows } = service(nested, { atomic });
    assert.deepEqual([await send(), await rows()], ['201', 2]);
    assert.equal(
      await warningsLike(/POST \/ began a transaction while.*atomic: false/),
      Number(atomic),
    );
  }
});
