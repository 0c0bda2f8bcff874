// Own commits: our prepared statements can vanish, and no statement of the handler then runs twice.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { marks, newPool, service } from './own_commits.mjs';
import { sqlRow } from './support.mjs';

const PREPARED = 'SELECT name FROM pg_prepared_statements ORDER BY name';

/** Creates a view, which hides from us that a query runs this PL/pgSQL. */
async function createView(name, code) {
  await sqlRow(`CREATE FUNCTION ${name}() RETURNS text LANGUAGE plpgsql
    AS $$BEGIN ${code}; RETURN 'done'; END$$`);
  await sqlRow(`CREATE VIEW ${name} AS SELECT ${name}() AS state`);
}

await createView('noticing', "RAISE NOTICE 'ran'");
await createView('deallocating', "EXECUTE 'DEALLOCATE ALL'");
await createView('missing_its_own', "RAISE NOTICE 'ran'; EXECUTE 'EXECUTE missing'");
await createView('writing_unseen', "INSERT INTO effects VALUES ('prepared')");

/** A pool of one connection that has our statements, and the notices that it gets. */
async function preparedPool() {
  const pool = newPool({ max: 1 });
  const notices = [];
  pool.on('connect', (client) => client.on('notice', ({ message }) => notices.push(message)));
  assert.equal(await service(() => pool.query('SELECT 1'), { pool }).send(), '201');
  return { pool, notices };
}

test('a connection keeps the statements that each request sends', async () => {
  const { pool } = await preparedPool();
  const { rows } = await pool.query(PREPARED);
  for (const kind of ['check', 'close', 'commit'])
    assert.ok(
      rows.some(({ name }) => name === `idempotency_${kind}`),
      kind,
    );
});

const losses = {
  'DEALLOCATE ALL': 'DEALLOCATE ALL',
  'DISCARD ALL': 'DISCARD ALL',
  'a DEALLOCATE of the check': 'DEALLOCATE idempotency_check',
  'a DEALLOCATE of our COMMIT': 'DEALLOCATE idempotency_commit',
  'a function that deallocates': 'TABLE deallocating',
};

for (const [name, loss] of Object.entries(losses)) {
  for (const isInHandler of [true, false]) {
    const place = isInHandler ? 'in the handler' : 'between two requests';
    test(`after ${name} ${place}, a read runs once and the response is stored`, async () => {
      const { pool, notices } = await preparedPool();
      if (!isInHandler) await pool.query(loss);
      const events = [];
      const handler = async ({ write }) => {
        if (isInHandler) await pool.query(loss);
        assert.deepEqual((await pool.query('TABLE noticing')).rows, [{ state: 'done' }]);
        await write();
      };
      const { send, rows } = service(handler, { pool, onEvent: ({ event }) => events.push(event) });
      assert.deepEqual([await send(), await send(), await rows()], ['201', '201 replay', 1]);
      assert.deepEqual(notices, ['ran']);
      assert.deepEqual(events, ['started', 'stored', 'replayed']);
    });
  }

  test(`after ${name}, a write through a view marks`, async () => {
    const { pool } = await preparedPool();
    const work = async () => {
      await pool.query(loss);
      await pool.query('TABLE writing_unseen');
    };
    assert.equal(await marks(work, { pool }), true);
  });
}

test('a read that misses a prepared statement of its own fails, and runs once', async () => {
  const { pool, notices } = await preparedPool();
  const work = () => assert.rejects(pool.query('TABLE missing_its_own'), { code: '26000' });
  assert.equal(await marks(work, { pool }), false);
  assert.deepEqual(notices, ['ran']);
});

test('a handler goes on after a read whose values the driver refuses', async () => {
  const { pool } = await preparedPool();
  const unconvertible = { toPostgres: () => assert.fail('no text') };
  const work = async () => {
    const client = await pool.connect();
    try {
      await assert.rejects(client.query('SELECT $1::text', [unconvertible]), /no text/);
      assert.deepEqual((await client.query('SELECT 1 AS one')).rows, [{ one: 1 }]);
    } finally {
      client.release();
    }
  };
  assert.equal(await marks(work, { pool }), false);
});
