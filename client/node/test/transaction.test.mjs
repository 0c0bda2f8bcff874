// Tests of the package: the transaction of a request, and the ways in which handlers and
// ORMs use it.
import assert from 'node:assert/strict';
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import express from 'express';
import * as others from 'express-idempotency';
import knex from 'knex';
import pg from 'pg';
import Cursor from 'pg-cursor';
import { idempotency } from 'pg-idempotency';
import { effects, insert, newKey, principal, serve, sqlRow } from './support.mjs';
import { hurry } from './rows.mjs';

test('a handler can run queries in parallel', async () => {
  const name = randomUUID();
  const warnings = [];
  process.on('warning', (warning) => warnings.push(warning));
  const send = await serve(async (req, res, pool) => {
    await Promise.all([1, 2, 3, 4].map(() => insert(pool, name)));
    res.status(201).json({});
  });
  assert.equal((await send(newKey())).status, 201);
  assert.equal(await effects(name), 4);
  assert.deepEqual(warnings, []); // pg 9 will refuse what pg 8 warns of
});

test('writes that the handler does not wait for end with its transaction', async () => {
  for (const [key, status, count] of [
    [newKey(), 201, 2],
    [newKey(), 500, 0],
  ]) {
    const name = randomUUID();
    let inUse;
    const send = await serve((req, res, pool, original) => {
      const writes = Promise.all([insert(pool, name), insert(pool, name)]);
      inUse = () => writes.then(() => original.totalCount - original.idleCount);
      res.status(status).json({});
    });
    assert.deepEqual(
      [(await send(key)).status, await inUse(), await effects(name)],
      [status, 0, count],
    );
  }
});

test('a connection that comes after the response goes back to the pool', async () => {
  let inUse;
  const send = await serve((req, res, pool, original) => {
    const released = pool.connect().then((client) => client.release());
    inUse = () => released.then(() => original.totalCount - original.idleCount);
    res.status(202).json({});
  });
  assert.deepEqual([(await send()).status, await inUse()], [202, 0]);
});

test('the first statement of a handler can be BEGIN', async () => {
  const name = randomUUID();
  const send = await serve(async (req, res, pool) => {
    await pool.query('BEGIN');
    await insert(pool, name);
    await pool.query('COMMIT');
    res.status(201).json({});
  });
  assert.deepEqual(
    [(await send()).status, (await send(newKey())).status, await effects(name)],
    [201, 201, 2],
  );
});

test('a query that waits for a cursor that was left open runs before the commit', async () => {
  let outcome;
  const send = await serve(async (req, res, pool, original) => {
    const client = await pool.connect();
    await client.query(new Cursor('SELECT generate_series(1, 9)')).read(1);
    client.release();
    const late = pool.query('SELECT 1').then(({ rowCount }) => rowCount);
    outcome = async () => [await late, original.totalCount - original.idleCount];
    res.status(201).json({});
  });
  assert.deepEqual([(await send(newKey())).status, ...(await outcome())], [201, 1, 0]);
});

test('a request that waits for a connection asks the pool in its own context', async () => {
  const tenant = new AsyncLocalStorage();
  const { promise: allArrived, resolve: arrive } = Promise.withResolvers();
  const [asking, running] = [[], []];
  let count = 0;
  const enter = (req, res, next) => {
    tenant.run(++count, next);
    if (count === 3) arrive();
  };
  const send = await serve(
    async (req, res, pool, original) => {
      original.connect = () =>
        asking.push(tenant.getStore()) && pg.Pool.prototype.connect.call(original);
      running.push(tenant.getStore());
      await Promise.all([pool.query('SELECT 1'), allArrived]);
      res.json({});
    },
    { before: [express.json(), enter], poolOptions: { max: 1 } },
  );
  await Promise.all([send(newKey()), send(newKey()), send(newKey())]);
  assert.deepEqual(asking, running.slice(1));
  assert.deepEqual(running.toSorted(), [1, 2, 3]);
});

test('a key works on a pool in pipeline mode', async () => {
  const name = randomUUID();
  const send = await serve(
    async (req, res, pool) => {
      await Promise.all([insert(pool, name), insert(pool, name)]);
      res.status(201).json({});
    },
    { poolOptions: { pipeline: true } },
  );
  const key = newKey();
  assert.deepEqual(
    [
      (await send(key)).status,
      (await send(key)).headers.get('idempotent-replay'),
      await effects(name),
    ],
    [201, 'true', 2],
  );
});

test('the server parses the statements of the package once a connection', async () => {
  const name = randomUUID();
  let prepared;
  const send = await serve(
    async (req, res, pool) => {
      const { rows } = await pool.query('SELECT name FROM pg_prepared_statements ORDER BY name');
      prepared = rows.map((row) => row.name);
      await insert(pool, name);
      if (req.body.forget) await pool.query('DEALLOCATE ALL');
      res.status(201).json({});
    },
    { poolOptions: { max: 1 } },
  );
  for (const forget of [false, false, false, true])
    assert.equal((await send(newKey(), { forget })).status, 201);
  assert.deepEqual(
    [prepared, await effects(name)],
    [['idempotency_close', 'idempotency_has_deferrable', 'idempotency_open'], 4],
  );
  await send(newKey());
  assert.deepEqual(prepared, [
    'idempotency_close',
    'idempotency_has_deferrable',
    'idempotency_open',
  ]);
  assert.equal((await send(undefined, { forget: true })).status, 201);
  assert.equal((await send(newKey())).status, 201);
  assert.equal(await effects(name), 7);
});

test('a first statement that fails leaves the key, and the next ones keep their effect', async () => {
  const name = randomUUID();
  const onError = () => (error, req, res, next) => res.status(409).json({ error: error.message });
  const send = await serve(
    async (req, res, pool) => {
      await pool.query('SELECT 1 / 0').catch(() => {});
      await insert(pool, name);
      await pool.query('SELECT 1 / 0').catch(() => {});
      if (req.body.fails) await pool.query('SELECT 1 / 0');
      res.status(201).json({});
    },
    { onError },
  );
  for (const [fails, status, count] of [
    [false, 201, 1],
    [true, 409, 1],
  ]) {
    const key = newKey();
    assert.equal((await send(key, { fails })).status, status);
    const retry = await send(key, { fails });
    assert.deepEqual(
      [retry.status, retry.headers.get('idempotent-replay'), await effects(name)],
      [status, 'true', count],
    );
  }
});

test('an error of the first statement is stored', async () => {
  const onError = () => (error, req, res, next) => res.status(409).json({ error: error.message });
  const send = await serve((req, res, pool) => pool.query('SELECT 1 / 0'), { onError });
  const key = newKey();
  assert.equal((await send(key)).status, 409);
  assert.equal((await send(key)).headers.get('idempotent-replay'), 'true');
});

test('Knex works through the pool, also if it responds before its transaction ends', async () => {
  const name = randomUUID();
  const db = knex({ client: 'pg' });
  const send = await serve(async (req, res, pool) => {
    db.client.acquireConnection = () => pool.connect();
    db.client.releaseConnection = async (connection) => connection.release();
    await db.transaction(async (trx) => {
      await trx('effects').insert({ name });
      res.status(201).json({ name });
      await trx('effects').insert({ name });
    });
  });
  const key = newKey();
  const first = await send(key);
  assert.deepEqual(first.json, { name });
  assert.equal((await send(key)).text, first.text);
  assert.equal(await effects(name), 2);
});

test('a conflict in a transaction of the handler is a 503, and a bug is a 500', async () => {
  for (const [sqlstate, status] of [
    ['40001', 503],
    ['23505', 500],
  ]) {
    const send = await serve((req, res, pool) =>
      drizzle(pool).transaction((tx) =>
        tx.execute(`DO $$ BEGIN RAISE SQLSTATE '${sqlstate}'; END $$`),
      ),
    );
    assert.equal((await send(newKey())).status, status);
  }
});

test('transactions that overlap are refused', async () => {
  const name = randomUUID();
  const send = await serve(async (req, res, pool) => {
    const [one, two] = [await pool.connect(), await pool.connect()];
    await one.query('BEGIN');
    await two.query('BEGIN');
    await insert(one, name);
    res.status(201).json({});
  });
  assert.match((await send(newKey())).json.error, /overlap/);
});

test('a transaction with another isolation level is refused', async () => {
  const handler = async (req, res, pool) => {
    await pool.query('BEGIN ISOLATION LEVEL SERIALIZABLE');
    res.status(201).json({});
  };
  assert.match((await (await serve(handler))(newKey())).json.error, /ISOLATION LEVEL/);
});

test('after a conflict, later work of the handler leaves no effect', async () => {
  const name = randomUUID();
  let late;
  const send = await serve(async (req, res, pool) => {
    late = assert.rejects(
      once(res, 'finish').then(() => insert(pool, name)),
      /has ended/,
    );
    await pool.query("DO $$ BEGIN RAISE SQLSTATE '40001'; END $$");
  });
  assert.equal((await send(newKey())).status, 503);
  await late;
  assert.equal(await effects(name), 0);
});

test('functions of a shared queue need the context of their request', async () => {
  const tasks = [];
  let isRunning = false;
  const next = async () => {
    // as p-queue does it, a task starts in the context of the one before it
    const task = tasks.shift();
    if (!task) return;
    isRunning = true;
    await task();
    isRunning = false;
    next();
  };
  const add = (run) =>
    new Promise((resolve) => {
      tasks.push(async () => {
        resolve(await run());
      });
      if (!isRunning) next();
    });
  const name = randomUUID();
  const send = await serve(async (req, res, pool) => {
    await add(
      AsyncResource.bind(async () => {
        await pool.query('SELECT pg_sleep(0.1)');
        await insert(pool, `${name} ${req.body.status}`);
      }),
    );
    if (req.body.status === 409) await pool.query('SELECT pg_sleep(0.3)');
    res.status(req.body.status).json({});
  });
  const responses = await Promise.all([409, 201].map((status) => send(newKey(), { status })));
  assert.deepEqual(
    responses.map(({ status }) => status),
    [409, 201],
  );
  assert.deepEqual([await effects(`${name} 409`), await effects(`${name} 201`)], [0, 1]);
});

test('a time limit of the application ends a statement once', async () => {
  let runs = 0;
  const send = await serve(
    async (req, res, pool) => {
      runs++;
      await pool.query('SELECT pg_sleep(0.5)');
      res.json({});
    },
    { poolOptions: { query_timeout: 200 } },
  );
  assert.match((await send(newKey())).json.error, /Query read timeout/);
  assert.equal(runs, 1);
});

test('after many writes, a failed statement ends the request with a clear error', async () => {
  const name = randomUUID();
  const send = await serve(async (req, res, pool) => {
    for (let n = 0; n < 60; n++) await insert(pool, name);
    await pool.query('SELECT 1 / 0').catch(() => {});
    await insert(pool, name);
    res.status(201).json({});
  });
  assert.match((await send(newKey())).json.error, /has failed after 50 writes/);
  assert.equal(await effects(name), 0);
});

test('a cursor that waits for another query is an error', async () => {
  const send = await serve(async (req, res, pool) => {
    const client = await pool.connect();
    const cursor = client.query(new Cursor('SELECT generate_series(1, 5) AS n'));
    const sum = (await cursor.read(2)).length;
    if (req.body.isOpen) await pool.query('SELECT 1');
    await cursor.close();
    client.release();
    res.status(201).json({ sum });
  });
  assert.deepEqual((await send(newKey())).json, { sum: 2 });
  assert.match((await send(newKey(), { isOpen: true })).json.error, /a cursor is open/);
});

test('a request that never ends gives its connection back when its client has gone', async (t) => {
  hurry(t, 300_000);
  const name = `gone ${randomUUID()}`;
  const original = new pg.Pool({ application_name: name });
  const { idempotent } = idempotency(original, {
    atomic: true,
    principal: () => principal,
    onEvent() {},
  });
  const server = express()
    .use(
      express.json(),
      idempotent(() => {}),
    )
    .listen(0, '127.0.0.1');
  await once(server, 'listening');
  const transactions = async (count) => {
    const text =
      "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1 AND state = 'idle " +
      "in transaction'";
    while ((await sqlRow(text, name)).count !== String(count))
      await new Promise((resolve) => {
        setTimeout(resolve, 50);
      });
  };
  const gone = new AbortController();
  const headers = { 'Idempotency-Key': newKey() };
  const request = fetch(`http://127.0.0.1:${server.address().port}/`, {
    method: 'POST',
    headers,
    signal: gone.signal,
  });
  await transactions(1);
  gone.abort();
  await assert.rejects(request);
  await transactions(0);
  server.close();
  await original.end();
});

test('error handlers can use the pool, however many there are', async () => {
  const name = randomUUID();
  const onError = (pool) => async (error, req, res, next) => {
    await insert(pool, name);
    res.status(409).json({ error: error.message });
  };
  const send = await serve(
    async () => {
      throw new Error('refused');
    },
    { onError },
  );
  const responses = await Promise.all(Array.from({ length: 20 }, () => send(newKey())));
  assert.ok(responses.every(({ status }) => status === 409));
  assert.equal(await effects(name), 20);
});

test('a handler that uses the original pool causes a warning', async () => {
  const send = await serve(async (req, res, pool, original) =>
    res.status(201).json((await original.query('SELECT 1 AS one')).rows),
  );
  const warning = once(process, 'warning');
  await send(newKey());
  assert.match((await warning)[0].message, /original pool/);
});

test('if the response to COMMIT is lost, a retry has no second effect, but with express-idempotency it has one', async () => {
  const loseReply = "DO $$ BEGIN RAISE WARNING 'conformance: lose the reply to COMMIT'; END $$";
  const begun = new Set();
  const handler = (name) => async (req, res, pool) => {
    await drizzle(pool).transaction(async (tx) => {
      await tx.execute(`INSERT INTO effects VALUES ('${name}')`);
      if (!begun.has(name)) await tx.execute(loseReply);
      begun.add(name);
    });
    res.status(201).json({});
  };
  const [ours, theirs] = [randomUUID(), randomUUID()];
  const theirHandler = (req, res, pool) => {
    // Drizzle does not listen on the client that it borrows, whose loss would end the process.
    pool.once('acquire', (client) => client.on('error', () => {}));
    return others.getSharedIdempotencyService().isHit(req) || handler(theirs)(req, res, pool);
  };
  const poolOptions = { host: '127.0.0.1', port: Number(process.env.PROXY_PORT) };
  const events = [];
  const services = [
    await serve(handler(ours), {
      poolOptions,
      options: { onEvent: ({ event }) => events.push(event) },
    }),
    await serve(theirHandler, {
      poolOptions,
      before: [express.json(), others.idempotency()],
      wrap: (router) => router,
    }),
  ];
  for (const send of services) {
    const key = newKey();
    while ((await send(key)).status !== 201);
  }
  assert.deepEqual(
    [events.includes('in_doubt'), await effects(ours), await effects(theirs)],
    [true, 1, 2],
  );
});

test('a server that takes no connection for the moment gives a 503, and a wrong database does not', async () => {
  const user = `full_${randomUUID().slice(0, 8)}`;
  await sqlRow(`CREATE ROLE ${user} LOGIN CONNECTION LIMIT 0`);
  for (const [poolOptions, status, retryAfter] of [
    [{ user }, 503, '1'],
    [{ database: 'no such database' }, 500, null],
  ]) {
    const send = await serve((req, res) => res.json({}), { poolOptions });
    const response = await send(newKey());
    assert.deepEqual([response.status, response.headers.get('retry-after')], [status, retryAfter]);
  }
});
