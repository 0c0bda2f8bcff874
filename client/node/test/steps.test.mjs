// Tests of handlers in steps: a payment whose bank thinks for a while.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import Fastify from 'fastify';
import pg from 'pg';
import { idempotency } from 'pg-idempotency';
import { Secret } from './node_modules/pg-idempotency/src/base/sealing_format.js';
import { errorUrl, newKey, principal, serve, sqlRow } from './support.mjs';

await sqlRow(
  'CREATE TABLE IF NOT EXISTS payments (id uuid PRIMARY KEY, amount integer, charge text)',
);
const payments = async (id) =>
  Number((await sqlRow('SELECT count(*) FROM payments WHERE id = $1', id)).count);

/** A bank that remembers keys. It can wait, and do something else instead of a charge. */
function makeBank() {
  const charges = new Map();
  const bank = { calls: 0, charges, wait: async () => {}, decide: () => {} };
  bank.charge = async (key, amount) => {
    bank.calls++;
    await bank.wait();
    bank.decide();
    if (!charges.has(key)) charges.set(key, { charge: `ch_${charges.size + 1}`, amount });
    return charges.get(key);
  };
  return bank;
}

const pay =
  (bank, at = {}) =>
  async (req, res, pool) => {
    const { step, key } = req.idempotency;
    const id = key('payment');
    at.id = id;
    await step('reserve', () =>
      pool.query('INSERT INTO payments VALUES ($1, $2) ON CONFLICT DO NOTHING', [
        id,
        req.body.amount,
      ]),
    );
    const { charge } = await bank.charge(id, req.body.amount);
    at.charged?.();
    const paid = await step('finish', async () => {
      const { rows } = await pool.query(
        'UPDATE payments SET charge = $2 WHERE id = $1 RETURNING charge, amount',
        [id, charge],
      );
      return rows[0];
    });
    at.finished?.();
    res.status(201).json(paid);
  };
const failure = (fields) => Object.assign(new Error('the bank'), fields);

for (const inSteps of ['alone', 'inside']) {
  test(`${inSteps}: no connection is held while the bank thinks`, async () => {
    const bank = makeBank();
    let open;
    const asked = new Promise((resolve) => {
      bank.wait = () =>
        new Promise((go) => {
          open = go;
          resolve();
        });
    });
    const handler = pay(bank);
    const send = await serve(
      async (req, res, pool, original) => {
        if (req.body.amount) return handler(req, res, pool);
        await req.idempotency.step('note', () => pool.query('SELECT 1'));
        return res.json({
          idle: original.idleCount,
          busy: original.totalCount - original.idleCount,
        });
      },
      { inSteps, poolOptions: { max: 1 } },
    );
    const payment = send(newKey(), { amount: 5 });
    await asked;
    assert.deepEqual((await send(newKey())).json, { idle: 1, busy: 0 });
    open();
    assert.deepEqual((await payment).json, { charge: 'ch_1', amount: 5 });
  });

  test(`${inSteps}: concurrent retries in two processes make one charge, and get one response`, async () => {
    const bank = makeBank();
    const services = await Promise.all([
      serve(pay(bank), { inSteps }),
      serve(pay(bank), { inSteps }),
    ]);
    const key = newKey();
    const responses = await Promise.all(
      Array.from({ length: 8 }, (_, n) => services[n % 2](key, { amount: 7 })),
    );
    assert.deepEqual(
      responses.map(({ status, text }) => `${status} ${text}`),
      Array(8).fill(`201 ${responses[0].text}`),
    );
    assert.equal(bank.charges.size, 1);
  });

  test(`${inSteps}: a retry goes on after a failure at any point`, async () => {
    const bank = makeBank();
    const at = {};
    const send = await serve(pay(bank, at), { inSteps });
    const key = newKey();
    const fail = (fields) => () => {
      throw failure(fields);
    };
    bank.decide = fail({ name: 'TimeoutError' });
    assert.equal((await send(key, { amount: 9 })).status, 500);
    for (const status of [402, 409, 429]) {
      bank.decide = fail({ status });
      const response = await send(key, { amount: 9 });
      assert.deepEqual(
        [response.status, response.json.error],
        [503, 'The request is not finished. Retry later with the same key.'],
      );
    }
    bank.decide = () => {};
    at.charged = fail({});
    assert.equal((await send(key, { amount: 9 })).status, 500);
    at.charged = undefined;
    at.finished = fail({ statusCode: 404 });
    assert.equal((await send(key, { amount: 9 })).status, 503);
    at.finished = undefined;
    assert.equal((await send(key, { amount: 9 })).status, 201);
    assert.deepEqual([bank.charges.size, await payments(at.id)], [1, 1]);
    assert.equal((await send(key, { amount: 9 })).headers.get('idempotent-replay'), 'true');
  });

  test(`${inSteps}: another amount with the same key never reaches the bank`, async () => {
    const bank = makeBank();
    let open;
    const asked = new Promise((resolve) => {
      bank.wait = () =>
        new Promise((go) => {
          open = go;
          resolve();
        });
    });
    const settings = {
      inSteps,
      poolOptions: { options: `-c idempotency.reuse_status=409 ${errorUrl}` },
    };
    const [send, sendToOther] = await Promise.all([
      serve(pay(bank), settings),
      serve(pay(bank), settings),
    ]);
    const key = newKey();
    const first = send(key, { amount: 1 });
    await asked;
    const other = await sendToOther(key, { amount: 100 });
    assert.deepEqual(
      [other.status, other.json.type, bank.calls],
      [409, 'https://example.com/idempotency_key_reuse', 1],
    );
    open();
    assert.equal((await first).status, 201);
    assert.deepEqual([(await send(key, { amount: 100 })).status, bank.calls], [409, 1]);
  });

  test(`${inSteps}: a refusal and a redirect of the handler are stored`, async () => {
    let runs = 0;
    const respond = [
      (res) => res.status(422).json({ code: 'card_declined' }),
      (res) => res.redirect(303, '/payments/1'),
      () => {
        throw failure({ status: 404, expose: true });
      },
    ];
    for (const [n, status] of [422, 303, 404].entries()) {
      const send = await serve(
        async (req, res) => {
          runs++;
          await req.idempotency.step('reserve', () => ({ some: 'json' }));
          respond[n](res);
        },
        { inSteps },
      );
      const key = newKey();
      runs = 0;
      assert.deepEqual(
        [(await send(key)).status, (await send(key)).status, runs],
        [status, status, 1],
      );
    }
  });

  test(`${inSteps}: it needs a key and a user`, async () => {
    const bank = makeBank();
    const send = await serve(pay(bank), { inSteps });
    assert.equal((await send(undefined, { amount: 1 })).status, 400);
    const nobody = await serve(pay(bank), { inSteps, options: { principal: () => undefined } });
    assert.equal((await nobody(newKey(), { amount: 1 })).status, 401);
    const unknown = await serve(pay(bank), {
      inSteps,
      options: { principal: () => randomUUID(), createPrincipals: false },
    });
    assert.equal((await unknown(newKey(), { amount: 1 })).status, 401);
    assert.equal(bank.calls, 0);
  });
}

test('a service in another language goes on with the steps', async () => {
  let key;
  const send = await serve(
    async (req, res) => {
      key = req.idempotency.key('step reserve');
      await req.idempotency.step('reserve', () => ({}));
      res.json({});
    },
    { inSteps: 'alone' },
  );
  await send(newKey(), { amount: 1 });
  const { stored, hash } = await sqlRow(
    `SELECT encode(request_sha256, 'hex') AS stored,
      encode(idempotency_fingerprint('POST', '/', '{"amount": 1}'), 'hex') AS hash
    FROM idempotency_keys WHERE key = $1`,
    key,
  );
  const secret = new Secret(process.env.IDEMPOTENCY_SECRET.split(',')[0]);
  assert.equal(stored, secret.fingerprint(principal, hash));
});

test('an expired key leads to no second payment', async () => {
  const bank = makeBank();
  const at = {};
  const send = await serve(pay(bank, at), { inSteps: 'alone' });
  const key = newKey();
  const first = await send(key, { amount: 3 });
  await sqlRow(
    "UPDATE idempotency_keys SET created_at = created_at - interval '2 days', " +
      "expires_at = expires_at - interval '2 days' WHERE principal_id = $1",
    principal,
  );
  const retry = await send(key, { amount: 3 });
  assert.deepEqual(
    [retry.text, retry.headers.get('idempotent-replay'), bank.charges.size, await payments(at.id)],
    [first.text, null, 1, 1],
  );
});

test('a step whose transaction fails runs in the retry', async () => {
  let runs = 0;
  const send = await serve(
    async (req, res, pool) => {
      const value = await req.idempotency.step('write', async () => {
        if (++runs === 1) await pool.query('SELECT pg_terminate_backend(pg_backend_pid())');
        return runs;
      });
      res.json({ value });
    },
    { inSteps: 'alone' },
  );
  const key = newKey();
  assert.deepEqual([(await send(key)).status, (await send(key)).json], [503, { value: 2 }]);
});

test('writes that begin while a step commits go to the pool', async () => {
  const ids = [randomUUID(), randomUUID()];
  const send = await serve(
    async (req, res, pool, original) => {
      let late;
      await req.idempotency.step('first', () => {
        late = pool
          .query('SELECT 1')
          .then(() =>
            Promise.allSettled(
              ids.map((id) => pool.query('INSERT INTO payments VALUES ($1)', [id])),
            ),
          );
      });
      await late;
      res.json({ inUse: original.totalCount - original.idleCount });
    },
    { inSteps: 'alone' },
  );
  assert.deepEqual(
    [(await send(newKey())).json, await Promise.all(ids.map(payments))],
    [{ inUse: 0 }, [1, 1]],
  );
});

test('only a handler of inSteps() has steps', async () => {
  const response = await (
    await serve(async (req) => {
      await req.idempotency.step('x', () => {});
    })
  )(newKey());
  assert.match(response.json.error, /wrap it in inSteps\(\)/);
});

test('Fastify: a handler in steps needs a key', async (t) => {
  const { pool, fastify, inSteps } = idempotency(new pg.Pool(), {
    atomic: true,
    principal: () => principal,
    onEvent() {},
  });
  t.after(() => pool.end());
  const app = Fastify();
  await app.register(fastify);
  app.post(
    '/',
    inSteps(async () => ({})),
  );
  assert.equal((await app.inject({ method: 'POST', url: '/' })).statusCode, 400);
});
